package schema

// SetDefault sets *p to point to v if *p is nil.
func SetDefault[T any](p **T, v T) {
	if *p == nil {
		*p = &v
	}
}
