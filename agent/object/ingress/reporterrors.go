package ingress

// AnnotationReportErrors with the value "false" keeps the failed requests of an Ingress, an
// HTTPRoute or a GRPCRoute from being reported as a problem.
const AnnotationReportErrors = "skein.dev/report-errors"
