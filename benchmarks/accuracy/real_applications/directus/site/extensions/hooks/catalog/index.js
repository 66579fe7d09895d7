// A Directus hook that adds a label to each product.
function addLabel(product) {
  return { ...product, label: product.badge?.toUpperCase() };
}

module.exports = ({ filter }) => {
  filter("products.items.read", (products) => products.map(addLabel));
};
