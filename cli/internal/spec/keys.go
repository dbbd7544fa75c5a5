package spec

// LabelJobName is the label on a Job's Pods. Jobs usually have no explicit selector.
const LabelJobName = "batch.kubernetes.io/job-name"

// AnnotationRestartedAt is a Pod template annotation. Changing it creates a new Revision, and so
// new Pods.
const AnnotationRestartedAt = "skein.dev/restarted-at"

// PhaseLost is the phase of a claim whose volume is missing.
const PhaseLost = "Lost"
