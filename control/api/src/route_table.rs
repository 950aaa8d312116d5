//! Routes bound to their state, and their access rules.

use crate::auth::{Access, Role};
use crate::document::{OpenApiDocument, document_route};
use crate::error::ApiError;
use crate::route::{ApiRoute, Operation};
use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::{Method, Uri};
use std::collections::HashMap;

/// Routes of a server together with the state that their handlers need.
#[derive(Default)]
pub struct RouteTable {
    router: Router,
    calls: Vec<Operation>,
}

/// The required access for each path and method.
#[derive(Clone, Debug, Default)]
pub struct AccessRules(HashMap<String, Vec<(Option<Method>, Access)>>);

impl RouteTable {
    pub fn new<S: Clone + Send + Sync + 'static>(routes: Vec<ApiRoute<S>>, state: S) -> RouteTable {
        let mut router = Router::new();
        let mut calls = Vec::new();
        for ApiRoute { call, handler } in routes {
            router = router.route(&call.path, handler);
            calls.push(call);
        }
        RouteTable { router: router.with_state(state), calls }
    }

    /// Merges two tables.
    pub fn and(mut self, others: RouteTable) -> RouteTable {
        self.calls.extend(others.calls);
        RouteTable { router: self.router.merge(others.router), calls: self.calls }
    }

    /// Wraps the routes in middleware.
    pub fn with_layer(self, layer: impl FnOnce(Router) -> Router) -> RouteTable {
        RouteTable { router: layer(self.router), calls: self.calls }
    }

    /// Adds a route that serves the OpenAPI document of this table.
    pub fn described(self, title: &str) -> RouteTable {
        let document = OpenApiDocument::of(title, self.calls.iter().cloned());
        self.and(RouteTable::new(vec![document_route(document)], ()))
    }

    /// Returns the access rules of all routes.
    pub fn rules(&self) -> AccessRules {
        let mut rules: HashMap<_, Vec<_>> = HashMap::new();
        for call in &self.calls {
            rules.entry(call.path.clone()).or_default().push((call.method.clone(), call.access));
        }
        AccessRules(rules)
    }

    /// Returns the router without authorization middleware. Only handlers that check keys themselves are protected.
    pub fn into_router(self) -> Router {
        self.router
    }
}

/// The fallback handler for unknown paths.
pub async fn no_such_path(uri: Uri) -> ApiError {
    ApiError::no_such_path(uri.path())
}

/// The fallback handler for unsupported methods.
pub async fn no_such_method(method: Method, uri: Uri) -> ApiError {
    ApiError::no_such_method(method.as_str(), uri.path())
}

impl AccessRules {
    /// Returns the access that a request requires. Unknown paths require the viewer role.
    pub fn access(&self, request: &Request) -> Access {
        let method = match *request.method() {
            Method::OPTIONS => return Access::Open,
            Method::HEAD => &Method::GET,
            ref method => method,
        };
        let Some(path) = request.extensions().get::<MatchedPath>() else { return Role::Viewer.into() };
        // Fail closed: a route without a rule requires the admin role.
        let Some(of_path) = self.0.get(path.as_str()) else { return Role::Admin.into() };
        let rule = of_path.iter().find(|(of, _)| of.as_ref().is_none_or(|of| of == method));
        rule.map_or(Role::Viewer.into(), |(_, access)| *access)
    }
}
