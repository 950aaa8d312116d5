//! A route definition with its handler.

use crate::auth::{Access, Role};
use crate::error::ApiError;
use crate::schema::BodyType;
use axum::handler::Handler;
use axum::http::{Method, Uri};
use axum::routing::{MethodFilter, MethodRouter, any, on};
use schemars::JsonSchema;

/// The path prefix of the coordinators' cluster API.
pub const CLUSTER_BASE: &str = "/api/v1/cluster";

/// The metadata of a route.
#[derive(Clone, Debug)]
pub struct Operation {
    /// `None` matches every method.
    pub method: Option<Method>,
    /// The path template, with parameters in braces.
    pub path: String,
    pub access: Access,
    /// The OpenAPI summary. Internal and unsupported routes have none, and are omitted from the document.
    pub summary: Option<&'static str>,
    /// The types whose fields are its query parameters.
    pub query: Vec<BodyType>,
    /// The type of its request body, and whether the body is optional.
    pub body: Option<(BodyType, bool)>,
    /// Whether its request body is binary.
    pub takes_bytes: bool,
    /// The success responses.
    pub responses: Vec<(u16, ResponseBody)>,
    /// Error statuses in addition to the implied ones.
    pub errors: Vec<u16>,
}

/// The content of a response.
#[derive(Clone, Copy, Debug)]
pub enum ResponseBody {
    Json(BodyType),
    /// A stream of server-sent events.
    Events,
    /// The Prometheus text format.
    Metrics,
    /// Binary data.
    Bytes,
}

/// An operation and its handler.
pub struct ApiRoute<S> {
    pub call: Operation,
    pub(super) handler: MethodRouter<S>,
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        #[doc = concat!("A call with the method ", stringify!($method), ".")]
        pub fn $name<H: Handler<T, S>, T: 'static, S: Clone + Send + Sync + 'static>(
            path: &str,
            access: impl Into<Access>,
            handler: H,
        ) -> ApiRoute<S> {
            ApiRoute::new(Some(Method::$method), path, access.into(), on(MethodFilter::$method, handler))
        }
    )*};
}

methods!(get GET, post POST, put PUT, delete DELETE);

/// A route that similar products offer but rarog does not. It returns 501, so that scripts get a clear error.
pub fn not_offered<S: Clone + Send + Sync + 'static>(path: &str) -> ApiRoute<S> {
    ApiRoute::new(None, path, Role::Viewer.into(), any(unsupported))
}

async fn unsupported(method: Method, uri: Uri) -> ApiError {
    ApiError::unsupported(&format!("{method} {}", uri.path()))
}

/// Prefixes the paths of the routes with `base`.
pub fn with_prefix<S>(base: &str, routes: Vec<ApiRoute<S>>) -> Vec<ApiRoute<S>> {
    let moved = |mut route: ApiRoute<S>| {
        route.call.path.insert_str(0, base);
        route
    };
    routes.into_iter().map(moved).collect()
}

impl<S: Clone + Send + Sync + 'static> ApiRoute<S> {
    fn new(method: Option<Method>, path: &str, access: Access, handler: MethodRouter<S>) -> ApiRoute<S> {
        let path = path.to_owned();
        let answers = Vec::new();
        let errors = Vec::new();
        let call = Operation {
            method,
            path,
            access,
            summary: None,
            query: Vec::new(),
            body: None,
            takes_bytes: false,
            responses: answers,
            errors,
        };
        ApiRoute { call, handler }
    }

    /// Sets the summary, which adds the route to the OpenAPI document.
    pub fn summary(mut self, summary: &'static str) -> ApiRoute<S> {
        self.call.summary = Some(summary);
        self
    }

    /// Documents the fields of `T` as query parameters.
    pub fn query<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.query.push(BodyType::inlined::<T>());
        self
    }

    /// Documents a required request body.
    pub fn body<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.body = Some((BodyType::of::<T>(), false));
        self
    }

    /// Documents an optional request body.
    pub fn optional_body<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.body = Some((BodyType::of::<T>(), true));
        self
    }

    /// Documents a binary request body.
    pub fn binary_body(mut self) -> ApiRoute<S> {
        self.call.takes_bytes = true;
        self.errors(&[408, 413])
    }

    /// Documents a JSON response.
    pub fn json_response<T: JsonSchema>(self, status: u16) -> ApiRoute<S> {
        self.response(status, ResponseBody::Json(BodyType::of::<T>()))
    }

    /// Documents a response.
    pub fn response(mut self, status: u16, content: ResponseBody) -> ApiRoute<S> {
        self.call.responses.push((status, content));
        self
    }

    /// Documents error statuses in addition to the implied ones.
    pub fn errors(mut self, statuses: &[u16]) -> ApiRoute<S> {
        self.call.errors.extend(statuses);
        self
    }
}

pub const EDITOR_BASE: &str = "/api/v1/editor";

/// The path prefix of the overview, on every kind of server.
pub const OVERVIEW_BASE: &str = "/api/v1/overview";
