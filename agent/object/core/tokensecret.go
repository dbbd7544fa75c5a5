package core

// The leader records on each Secret of type service-account-token which ServiceAccount its token
// belongs to. The first token of a Secret does not contain the UID of its account, because the
// Secret may be created first, and because release 0.3.0 issued such tokens.
const (
	// AnnotationFirstAccount holds the UID of the only account for which the first token is valid.
	// It never changes.
	AnnotationFirstAccount = "skein.dev/first-account-uid"
	// AnnotationLaterAccount holds the UID of an account that has replaced the first one. The
	// Secret then has a new token, which contains this UID.
	AnnotationLaterAccount = "skein.dev/account-uid"
)
