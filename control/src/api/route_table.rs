//! Routes with the state that they need, ready to be served, and the rules for who may call them.

use super::auth::{Access, Role};
use super::document::{OpenApiDocument, PATH};
use super::error::ApiError;
use super::route::{ApiRoute, Operation, get};
use super::schema::AnyJson;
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

/// By path, who may call it with which method.
#[derive(Clone, Debug, Default)]
pub struct AccessRules(HashMap<String, Vec<(Option<Method>, Access)>>);

impl RouteTable {
    /// These routes, with this state.
    pub fn new<S: Clone + Send + Sync + 'static>(routes: Vec<ApiRoute<S>>, state: S) -> RouteTable {
        let mut router = Router::new();
        let mut calls = Vec::new();
        for ApiRoute { call, handler } in routes {
            router = router.route(&call.path, handler);
            calls.push(call);
        }
        RouteTable { router: router.with_state(state), calls }
    }

    /// These and others.
    pub fn and(mut self, others: RouteTable) -> RouteTable {
        self.calls.extend(others.calls);
        RouteTable { router: self.router.merge(others.router), calls: self.calls }
    }

    /// These, with what a layer does around them.
    pub fn behind(self, layer: impl FnOnce(Router) -> Router) -> RouteTable {
        RouteTable { router: layer(self.router), calls: self.calls }
    }

    /// Offers a document of all that is here, itself included.
    pub fn described(self, title: &str) -> RouteTable {
        let document = OpenApiDocument::of(title, self.calls.iter().cloned());
        self.and(RouteTable::new(vec![own(document)], ()))
    }

    /// Who may call what.
    pub fn rules(&self) -> AccessRules {
        let mut rules: HashMap<_, Vec<_>> = HashMap::new();
        for call in &self.calls {
            rules.entry(call.path.clone()).or_default().push((call.method.clone(), call.access));
        }
        AccessRules(rules)
    }

    /// What is served. Nobody is asked for a key so far, but by routes that do it themselves.
    pub fn into_router(self) -> Router {
        self.router
    }
}

/// The answer where nothing is.
pub async fn no_such_path(uri: Uri) -> ApiError {
    ApiError::no_such_path(uri.path())
}

/// The answer where something is, for other methods.
pub async fn no_such_method(method: Method, uri: Uri) -> ApiError {
    ApiError::no_such_method(method.as_str(), uri.path())
}

/// The call for the document itself.
pub(super) fn own(document: OpenApiDocument) -> ApiRoute<()> {
    let answer = move || async move { document };
    get(PATH, Access::Open, answer).says("Get this OpenAPI document").gives::<AnyJson>(200)
}

impl AccessRules {
    /// Who may make a request. Where nothing is, whoever may look may know that.
    pub fn access(&self, request: &Request) -> Access {
        let method = match *request.method() {
            Method::OPTIONS => return Access::Open,
            Method::HEAD => &Method::GET,
            ref method => method,
        };
        let Some(path) = request.extensions().get::<MatchedPath>() else { return Role::Viewer.into() };
        // Whatever came here without a rule is closed to all but those who may do everything.
        let Some(of_path) = self.0.get(path.as_str()) else { return Role::Admin.into() };
        let rule = of_path.iter().find(|(of, _)| of.as_ref().is_none_or(|of| of == method));
        rule.map_or(Role::Viewer.into(), |(_, access)| *access)
    }
}
