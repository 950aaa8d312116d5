//! The event types of the data sets, with all declared fields.

use serde::Deserialize;

/// An event of the `sensors` set.
#[derive(Deserialize)]
pub struct Reading<'a> {
    #[serde(rename = "type")]
    pub event: &'a str,
    pub ts: i64,
    pub sensor_id: &'a str,
    pub temperature: f64,
    pub seq: i64,
}

impl Reading<'_> {
    /// The programs ignore other event types.
    pub fn is_reading(&self) -> bool {
        self.event == "SensorReading"
    }
}

/// An event of the `ticks` set.
#[derive(Deserialize)]
pub struct Tick<'a> {
    #[serde(rename = "type")]
    pub event: &'a str,
    pub ts: i64,
    pub symbol: &'a str,
    pub price: f64,
    pub volume: i64,
}

impl Tick<'_> {
    /// The programs ignore other event types.
    pub fn is_tick(&self) -> bool {
        self.event == "StockTick"
    }
}

/// An event of the `clicks` set.
#[derive(Deserialize)]
pub struct Click<'a> {
    #[serde(rename = "type")]
    pub event: &'a str,
    pub ts: i64,
    pub user_id: &'a str,
    pub value: i64,
    // No output uses this field, but it is declared and therefore decoded.
    #[expect(dead_code)]
    pub seq: i64,
}

/// An event of the `auth` set: a login has `ip`, a transfer has `amount`.
#[derive(Deserialize)]
pub struct Auth<'a> {
    #[serde(rename = "type")]
    pub event: &'a str,
    pub ts: i64,
    pub user_id: &'a str,
    #[expect(dead_code)]
    #[serde(borrow)]
    pub ip: Option<&'a str>,
    pub amount: Option<f64>,
    pub seq: i64,
}

/// An event of the `orders` set: an order has `sku` and `price`, a payment has `amount`.
#[derive(Deserialize)]
pub struct Trade<'a> {
    #[serde(rename = "type")]
    pub event: &'a str,
    pub ts: i64,
    pub order_id: &'a str,
    #[expect(dead_code)]
    #[serde(borrow)]
    pub sku: Option<&'a str>,
    #[expect(dead_code)]
    pub price: Option<f64>,
    #[expect(dead_code)]
    pub amount: Option<f64>,
}
