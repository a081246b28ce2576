//! Which page function serves an address.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use hyper::Method;

use super::request::Request;
use super::response::PageResult;

/// Answers a request.
pub(crate) type PageFunction = Rc<dyn Fn(Request) -> LocalBoxFuture<'static, PageResult>>;

/// A method and a pattern of paths, with their page function.
///
/// A pattern looks like `/topics/{topic}/records`, where `{topic}` stands for any name. No other pattern may have a
/// fixed word in the place of such a name, because a topic may be called `new`.
pub(crate) struct Route {
    pub(super) method: Method,
    pub(super) pattern: &'static str,
    pub(super) page: PageFunction,
    /// Whether the route answers with events or a file.
    pub(super) is_stream: bool,
}

impl Route {
    /// A route that changes nothing in the cluster, such as `Route::get("/topics", list)` for
    /// `async fn list(request: Request) -> PageResult`.
    pub(crate) fn get<F>(pattern: &'static str, page: fn(Request) -> F) -> Self
    where
        F: Future<Output = PageResult> + 'static,
    {
        let page: PageFunction = Rc::new(move |request| Box::pin(page(request)));
        Self {
            method: Method::GET,
            pattern,
            page,
            is_stream: false,
        }
    }

    /// A route that changes something. A read-only console refuses it before the page function runs.
    pub(crate) fn post<F>(pattern: &'static str, page: fn(Request) -> F) -> Self
    where
        F: Future<Output = PageResult> + 'static,
    {
        Self {
            method: Method::POST,
            ..Self::get(pattern, page)
        }
    }

    /// Like [`get`](Self::get), for a route that answers with events or a file.
    pub(crate) fn stream<F>(pattern: &'static str, page: fn(Request) -> F) -> Self
    where
        F: Future<Output = PageResult> + 'static,
    {
        Self {
            is_stream: true,
            ..Self::get(pattern, page)
        }
    }

    /// Lets `around` call the page function, if the route shows a page or a fragment.
    pub(crate) fn shown_through<F>(self, around: fn(Request, PageFunction) -> F) -> Self
    where
        F: Future<Output = PageResult> + 'static,
    {
        if self.method != Method::GET || self.is_stream {
            return self;
        }

        let inner = self.page;
        Self {
            page: Rc::new(move |request| Box::pin(around(request, Rc::clone(&inner)))),
            ..self
        }
    }

    /// The names in a path, by their placeholders. `None` if the path does not have the pattern.
    pub(super) fn names_in(&self, segments: &[String]) -> Option<Vec<(&'static str, String)>> {
        let mut segments = segments.iter();
        let mut names = Vec::new();
        for part in self.pattern.split('/').filter(|part| !part.is_empty()) {
            let segment = segments.next()?;

            match part
                .strip_prefix('{')
                .and_then(|rest| rest.strip_suffix('}'))
            {
                Some(placeholder) => names.push((placeholder, segment.clone())),
                None if part == segment => {}
                None => return None,
            }
        }

        segments.next().is_none().then_some(names)
    }
}
