package schema

import "github.com/skein-dev/skein/agent/internal/nearest"

// NearestName returns the candidate that word is probably a typo of, or "".
func NearestName(word string, candidates []string) string { return nearest.Name(word, candidates) }
