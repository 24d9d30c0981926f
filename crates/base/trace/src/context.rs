//! The ids of a span, and their format in requests: W3C Trace Context, the header `traceparent`.

use klamm_types::TraceContext;

/// The ids of a span and its trace. Only sampled spans have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    pub(crate) trace: u128,
    pub(crate) span: u64,
}

impl Context {
    /// The name of the header and of the gRPC metadata field.
    pub const HEADER: &'static str = TraceContext::HEADER;

    /// Starts a new trace with its first span.
    pub(crate) fn new_trace() -> Context {
        Context {
            // Zero is not a valid id.
            trace: rand::random::<u128>().max(1),
            span: rand::random::<u64>().max(1),
        }
    }

    /// The ids of another span in the same trace.
    pub(crate) fn another(self) -> Context {
        Context {
            span: rand::random::<u64>().max(1),
            ..self
        }
    }

    pub fn to_header(self) -> String {
        let context = TraceContext {
            trace_id: self.trace,
            span_id: self.span,
            is_sampled: true,
        };
        context.to_string()
    }

    /// `None` if the header is malformed or the trace is not sampled.
    pub fn from_header(text: &str) -> Option<Context> {
        let context = TraceContext::parse(text).filter(|context| context.is_sampled)?;
        Some(Context {
            trace: context.trace_id,
            span: context.span_id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_survives_its_header() {
        let context = Context::new_trace();
        assert_eq!(Context::from_header(&context.to_header()), Some(context));
        let example = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let read = Context::from_header(example).unwrap();
        assert_eq!(read.to_header(), example);
        // Later versions of the format may add fields.
        assert_eq!(
            Context::from_header("01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-03-x"),
            None
        );
        assert_eq!(
            Context::from_header("01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-03-ab"),
            Some(read)
        );
    }

    #[test]
    fn what_is_no_context_is_none() {
        for text in [
            "",
            "00",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319-b7ad6b7169203331-01",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(Context::from_header(text), None, "{text}");
        }
    }
}
