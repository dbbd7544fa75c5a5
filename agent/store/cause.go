package store

import "strings"

// Cause returns the text of an error without the assurance that nothing was changed, for callers
// that report the error as part of a larger operation.
func Cause(err error) string { return strings.TrimSuffix(err.Error(), nothingChanged) }
