//! The conformance application for axum.

mod telemetry;

use std::{collections::HashMap, time::Duration};

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum_tracing_opentelemetry::middleware::OtelAxumLayer;
use deadpool_postgres::{Manager, Pool};
use futures_lite::StreamExt;
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use tokio::signal::unix::{SignalKind, signal};
use tokio_postgres::{NoTls, Row, types::ToSql};
use tower_http::trace::TraceLayer;
use tracing::{Instrument, Span};

use telemetry::is_remedied;

const SELECT_ITEM: &str = "SELECT name FROM items WHERE id = $1";

type Parameters = Query<HashMap<String, String>>;

struct Failure(StatusCode, String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        tracing::error!("{}", self.1);
        self.0.into_response()
    }
}

#[derive(Clone)]
struct Shop {
    pool: Pool,
    client: ClientWithMiddleware,
    channel: lapin::Channel,
}

impl Shop {
    async fn query(&self, sql: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Failure> {
        let span = if is_remedied() {
            tracing::info_span!(
                "SELECT",
                otel.kind = "client",
                db.system.name = "postgresql",
                db.query.text = sql,
                server.address = variable("PGHOST"),
                server.port = variable("PGPORT"),
            )
        } else {
            Span::none()
        };
        let connection = self.pool.get().await?;
        Ok(connection.query(sql, values).instrument(span).await?)
    }
}

async fn item(State(shop): State<Shop>, Path(id): Path<i32>) -> Result<String, Failure> {
    Ok(shop.query(SELECT_ITEM, &[&id]).await?[0].get(0))
}

async fn orders(State(shop): State<Shop>) -> Result<String, Failure> {
    let mut names: Vec<String> = Vec::new();
    for order in shop.query("SELECT id, item_id FROM orders", &[]).await? {
        let id: i32 = order.get(1);
        names.push(shop.query(SELECT_ITEM, &[&id]).await?[0].get(0));
    }
    Ok(names.join(","))
}

async fn pay(Query(parameters): Parameters) {
    panic!("card declined for order {}", parameters["order"]);
}

async fn report() -> Failure {
    Failure(StatusCode::SERVICE_UNAVAILABLE, "report store is unavailable".into())
}

async fn rates(State(shop): State<Shop>) -> Result<String, Failure> {
    let request = shop.client.get(variable("RATES_URL")).timeout(Duration::from_secs(1));
    match request.send().await {
        Ok(response) => Ok(response.text().await?),
        Err(error) => Err(Failure(StatusCode::GATEWAY_TIMEOUT, error.to_string())),
    }
}

async fn send_email(State(shop): State<Shop>, Query(parameters): Parameters) -> Result<StatusCode, Failure> {
    let body = parameters["number"].as_bytes();
    shop.channel
        .basic_publish("".into(), "emails".into(), Default::default(), body, Default::default())
        .await?;
    Ok(StatusCode::ACCEPTED)
}

async fn consume(channel: lapin::Channel) -> lapin::Result<()> {
    let mut deliveries = channel
        .basic_consume("emails".into(), "shop".into(), Default::default(), Default::default())
        .await?;
    while let Some(delivery) = deliveries.try_next().await? {
        let number: u32 = String::from_utf8_lossy(&delivery.data).parse().unwrap();
        let span = if is_remedied() {
            tracing::info_span!(
                "process emails",
                otel.kind = "consumer",
                messaging.system = "rabbitmq",
                messaging.destination.name = "emails"
            )
        } else {
            Span::none()
        };
        if number % 4 == 0 {
            span.in_scope(|| tracing::error!("mailbox {number} is full"));
            delivery.reject(Default::default()).instrument(span).await?;
        } else {
            delivery.ack(Default::default()).instrument(span).await?;
        }
    }
    Ok(())
}

fn variable(name: &str) -> String {
    std::env::var(name).expect(name)
}

async fn serve() -> Result<(), Box<dyn std::error::Error>> {
    let mut database = tokio_postgres::Config::new();
    database
        .host(variable("PGHOST"))
        .port(variable("PGPORT").parse()?)
        .user(variable("PGUSER"))
        .dbname(variable("PGDATABASE"))
        .connect_timeout(Duration::from_secs(2));
    let broker = lapin::Connection::connect(&variable("AMQP_URL"), Default::default()).await?;
    tokio::spawn(consume(broker.create_channel().await?));
    let mut client = ClientBuilder::new(reqwest::Client::new());
    if is_remedied() {
        client = client.with(reqwest_tracing::TracingMiddleware::default());
    }
    let router = Router::new()
        .route("/items/{id}", get(item))
        .route("/orders", get(orders))
        .route("/health", get("ok"))
        .route("/pay", post(pay))
        .route("/report", get(report))
        .route("/rates", get(rates))
        .route("/slow", get(|| tokio::time::sleep(Duration::from_secs(1))))
        .route("/emails", post(send_email))
        .with_state(Shop {
            pool: Pool::builder(Manager::new(database, NoTls)).build()?,
            client: client.build(),
            channel: broker.create_channel().await?,
        });
    let router = if is_remedied() {
        std::panic::set_hook(Box::new(|panic| tracing::error!("{}", panic.payload_as_str().unwrap_or("panic"))));
        router.layer(OtelAxumLayer::default())
    } else {
        router.layer(TraceLayer::new_for_http())
    };
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", variable("PORT"))).await?;
    let mut termination = signal(SignalKind::terminate())?;
    let terminated = async move { termination.recv().await.unwrap() };
    Ok(axum::serve(listener, router).with_graceful_shutdown(terminated).await?)
}

fn main() {
    let flush = telemetry::install();
    tokio::runtime::Runtime::new().unwrap().block_on(serve()).unwrap();
    flush();
}
