//! One thing that can be asked of a server, and who does it.

use super::auth::{Access, Role};
use super::error::ApiError;
use super::schema::BodyType;
use axum::handler::Handler;
use axum::http::{Method, Uri};
use axum::routing::{MethodFilter, MethodRouter, any, on};
use schemars::JsonSchema;

/// Where the calls begin that coordinators answer about their cluster.
pub const CLUSTER_BASE: &str = "/api/v1/cluster";

/// What is known of a call.
#[derive(Clone, Debug)]
pub struct Operation {
    /// `None`: all of them.
    pub method: Option<Method>,
    /// With names in braces, as routers have it.
    pub path: String,
    /// Who may make it.
    pub access: Access,
    /// What it does; without that it is not in the document: servers among themselves, and what is not offered.
    pub summary: Option<&'static str>,
    /// The types whose fields are its query parameters.
    pub query: Vec<BodyType>,
    /// The type of its request body, and whether the body is optional.
    pub body: Option<(BodyType, bool)>,
    /// Whether its request body is binary.
    pub takes_bytes: bool,
    /// What is answered when it is done.
    pub answers: Vec<(u16, ResponseBody)>,
    /// Statuses of errors, beside those that every call of its kind can have.
    pub errors: Vec<u16>,
}

/// What an answer holds.
#[derive(Clone, Copy, Debug)]
pub enum ResponseBody {
    Json(BodyType),
    /// Server-sent events, until one side ends it.
    Events,
    /// Text, as Prometheus reads it.
    Metrics,
    /// Binary data.
    Bytes,
}

/// A call and what answers it.
pub struct ApiRoute<S> {
    /// What is known of it.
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

/// What others of this kind offer and we do not: answered with 501, so that a script learns why.
pub fn not_offered<S: Clone + Send + Sync + 'static>(path: &str) -> ApiRoute<S> {
    ApiRoute::new(None, path, Role::Viewer.into(), any(unsupported))
}

async fn unsupported(method: Method, uri: Uri) -> ApiError {
    ApiError::unsupported(&format!("{method} {}", uri.path()))
}

/// The same calls below a path.
pub fn below<S>(base: &str, routes: Vec<ApiRoute<S>>) -> Vec<ApiRoute<S>> {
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
            answers,
            errors,
        };
        ApiRoute { call, handler }
    }

    /// Puts it into the document, with what it does.
    pub fn says(mut self, summary: &'static str) -> ApiRoute<S> {
        self.call.summary = Some(summary);
        self
    }

    /// Documents the fields of `T` as query parameters.
    pub fn asks<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.query.push(BodyType::inlined::<T>());
        self
    }

    /// Documents a required request body.
    pub fn takes<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.body = Some((BodyType::of::<T>(), false));
        self
    }

    /// Documents an optional request body.
    pub fn may_take<T: JsonSchema>(mut self) -> ApiRoute<S> {
        self.call.body = Some((BodyType::of::<T>(), true));
        self
    }

    /// Documents a binary request body.
    pub fn takes_bytes(mut self) -> ApiRoute<S> {
        self.call.takes_bytes = true;
        self.fails(&[408, 413])
    }

    /// Documents a JSON response.
    pub fn gives<T: JsonSchema>(self, status: u16) -> ApiRoute<S> {
        self.answers(status, ResponseBody::Json(BodyType::of::<T>()))
    }

    /// Answers something.
    pub fn answers(mut self, status: u16, content: ResponseBody) -> ApiRoute<S> {
        self.call.answers.push((status, content));
        self
    }

    /// Can have these errors, beside those that every call of its kind can have.
    pub fn fails(mut self, statuses: &[u16]) -> ApiRoute<S> {
        self.call.errors.extend(statuses);
        self
    }
}
