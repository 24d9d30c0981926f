//! Running and finished spans. A sampled request runs within its span, so that code it calls finds the span without
//! passing it as an argument. For requests that are not sampled nothing is stored.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use crate::context::Context;
use crate::tracer::Inner;

/// Longer texts are cut, because clients choose their own ids and queued spans must stay small.
const TEXT_BYTES_MAX: usize = 1024;

tokio::task_local! {
    static CURRENT: Parent;
}

/// The span of the current task, if it is sampled. Spawned tasks don't inherit it.
pub fn current() -> Option<Parent> {
    CURRENT.try_with(Clone::clone).ok()
}

/// Runs a future within this span.
pub fn within<F: Future>(parent: Parent, future: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(parent, future)
}

/// The role of a span in a call between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Internal,
    /// Handles a request from another process.
    Server,
    /// Waits for another process.
    Client,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Text(Cow<'static, str>),
    Number(i64),
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::Text(text.into())
    }
}

impl From<&'static str> for Value {
    fn from(text: &'static str) -> Value {
        Value::Text(text.into())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Value {
        Value::Number(number)
    }
}

fn shortened(text: Cow<'static, str>) -> Cow<'static, str> {
    if text.len() > TEXT_BYTES_MAX {
        text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned().into()
    } else {
        text
    }
}

/// A finished span that waits to be sent.
#[derive(Debug)]
pub(crate) struct Ended {
    pub context: Context,
    /// 0 for the root of a trace.
    pub parent: u64,
    pub name: Cow<'static, str>,
    pub kind: Kind,
    pub begin: Instant,
    pub end: Instant,
    pub attributes: Vec<(&'static str, Value)>,
    pub error: Option<Cow<'static, str>>,
}

/// A running span. It ends when it is dropped.
#[derive(Debug)]
pub struct Span {
    inner: Arc<Inner>,
    /// Taken when the span ends.
    ended: Option<Ended>,
    context: Context,
}

/// A reference to a span for creating child spans, even after the span has ended.
#[derive(Clone, Debug)]
pub struct Parent {
    inner: Arc<Inner>,
    context: Context,
}

impl Span {
    pub(crate) fn begin(inner: Arc<Inner>, context: Context, parent: u64, name: Cow<'static, str>, kind: Kind) -> Span {
        let now = Instant::now();
        let ended = Ended {
            context,
            parent,
            name,
            kind,
            begin: now,
            end: now,
            attributes: Vec::new(),
            error: None,
        };
        Span {
            inner,
            ended: Some(ended),
            context,
        }
    }

    pub fn context(&self) -> Context {
        self.context
    }

    pub fn parent(&self) -> Parent {
        Parent {
            inner: self.inner.clone(),
            context: self.context,
        }
    }

    /// Starts a child span.
    pub fn child(&self, name: impl Into<Cow<'static, str>>, kind: Kind) -> Span {
        self.parent().child(name, kind)
    }

    pub fn set(&mut self, key: &'static str, value: impl Into<Value>) {
        if let Some(ended) = &mut self.ended {
            let value = match value.into() {
                Value::Text(text) => Value::Text(shortened(text)),
                number => number,
            };
            ended.attributes.push((key, value));
        }
    }

    /// Marks the span as failed.
    pub fn fail(&mut self, why: impl Into<Cow<'static, str>>) {
        if let Some(ended) = &mut self.ended {
            ended.error = Some(shortened(why.into()));
        }
    }

    /// Sets an earlier start time.
    pub fn began(&mut self, at: Instant) {
        if let Some(ended) = &mut self.ended {
            ended.begin = at.min(ended.begin);
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(mut ended) = self.ended.take() {
            ended.end = Instant::now();
            self.inner.put(ended);
        }
    }
}

impl Parent {
    pub fn context(&self) -> Context {
        self.context
    }

    /// Starts a child span.
    pub fn child(&self, name: impl Into<Cow<'static, str>>, kind: Kind) -> Span {
        let context = self.context.another();
        Span::begin(self.inner.clone(), context, self.context.span, name.into(), kind)
    }

    /// Adds a child span that has already ended.
    pub fn part(&self, name: &'static str, begin: Instant, end: Instant) {
        self.inner.put(Ended {
            context: self.context.another(),
            parent: self.context.span,
            name: name.into(),
            kind: Kind::Internal,
            begin,
            end,
            attributes: Vec::new(),
            error: None,
        });
    }
}
