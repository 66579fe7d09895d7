CREATE TABLE products (id integer PRIMARY KEY, name text NOT NULL);
CREATE TABLE orders (id serial PRIMARY KEY, customer text NOT NULL);
CREATE TABLE order_items (order_id integer REFERENCES orders, sku text, qty integer);
CREATE TABLE discounts (customer text, path_pattern text, percent integer);
CREATE INDEX ON discounts (customer);
-- Takes as long as a round trip to a database on another host.
CREATE VIEW stock AS SELECT id AS product_id, 9 AS qty FROM pg_sleep(0.002), generate_series(0, 999) AS id;

INSERT INTO products SELECT n, 'product ' || n FROM generate_series(1, 30) AS n;
INSERT INTO orders (customer) SELECT 'acme' FROM generate_series(1, 50);
INSERT INTO order_items SELECT id, sku, 1 FROM orders, unnest(ARRAY['book', 'mug', 'shirt']) AS sku;
