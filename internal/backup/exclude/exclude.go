// Package exclude matches paths against the patterns of "skein backup create --exclude", which have the
// syntax of restic's:
//
//   - A pattern consists of components, each with the syntax of path.Match. ** matches any number of them.
//   - A pattern that starts with a slash matches from the root. Any other matches at any depth.
//   - A pattern that matches a directory also matches everything below it.
//   - A pattern that starts with ! cancels the earlier ones, but not below an excluded directory.
package exclude

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Limits on the patterns of one backup, each of which is compared with every file.
const (
	maxPatterns = 256
	maxLength   = 1024
)

const anyDepth = "**"

// A List is a parsed list of patterns. The zero value excludes nothing.
type List []pattern

type pattern struct {
	components []string // relative to the root
	negated    bool
}

// Parse parses patterns.
func Parse(patterns []string) (List, error) {
	if len(patterns) > maxPatterns {
		return nil, fmt.Errorf("there are %d patterns; the limit is %d", len(patterns), maxPatterns)
	}

	var list List
	for _, text := range patterns {
		p, err := parse(text)
		if err != nil {
			return nil, fmt.Errorf("invalid pattern %.100q: %w", text, err)
		}
		list = append(list, p)
	}
	return list, nil
}

func parse(text string) (pattern, error) {
	if len(text) > maxLength {
		return pattern{}, fmt.Errorf("it has more than %d bytes", maxLength)
	}
	text, negated := strings.CutPrefix(text, "!")
	cleaned := path.Clean(text)
	if cleaned == "." || cleaned == "/" {
		return pattern{}, errors.New("it names no file")
	}

	components := split(cleaned)
	for _, c := range components {
		if _, err := path.Match(c, ""); err != nil {
			return pattern{}, err
		}
	}
	if !path.IsAbs(cleaned) {
		components = slices.Insert(components, 0, anyDepth)
	}
	return pattern{components: components, negated: negated}, nil
}

func split(name string) []string { return strings.Split(strings.TrimPrefix(name, "/"), "/") }

// Matches reports whether the list excludes a clean, absolute path whose parent it does not exclude.
func (l List) Matches(name string) bool {
	if len(l) == 0 {
		return false
	}
	return l.matches(split(name))
}

// Excludes reports whether the list excludes a clean, absolute path, or a directory above it.
func (l List) Excludes(name string) bool {
	components := split(name)
	for i := range components {
		if l.matches(components[:i+1]) {
			return true
		}
	}
	return false
}

func (l List) matches(components []string) bool {
	for _, p := range slices.Backward(l) {
		if p.matchesPrefix(components) {
			return !p.negated
		}
	}
	return false
}

// matchesPrefix reports whether the pattern matches the first components of a path. After a mismatch, it
// returns only to the latest **, which keeps the cost from growing exponentially.
func (p pattern) matchesPrefix(name []string) bool {
	var next, at int // in p.components and name
	retryNext := -1  // the component after the latest **
	var retryAt int
	for next < len(p.components) {
		switch {
		case p.components[next] == anyDepth:
			next++
			retryNext = next
			retryAt = at
		case at < len(name) && matchComponent(p.components[next], name[at]):
			next++
			at++
		case retryNext >= 0 && retryAt < len(name):
			retryAt++
			next = retryNext
			at = retryAt
		default:
			return false
		}
	}
	return true
}

func matchComponent(pattern, name string) bool {
	matched, _ := path.Match(pattern, name) // Parse has checked the pattern
	return matched
}
