package spec

// LabelJobName is on the Pods of a Job, which as a rule has no selector.
const LabelJobName = "batch.kubernetes.io/job-name"

// AnnotationRestartedAt is an annotation of the template; that it differs makes a new
// Revision, and so new Pods.
const AnnotationRestartedAt = "skein.dev/restarted-at"

// PhaseLost is that of a claim whose volume is missing.
const PhaseLost = "Lost"
