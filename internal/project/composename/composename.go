// Package composename derives the names of objects from those in a Compose file.
package composename

import "strings"

// maxLength leaves room for suffixes.
const maxLength = 50

// Object converts a Compose name to a valid Kubernetes name.
func Object(name string) string {
	var out strings.Builder
	for _, r := range strings.ToLower(name) {
		isLetter := r >= 'a' && r <= 'z'
		isDigit := r >= '0' && r <= '9'
		if isLetter || isDigit {
			out.WriteRune(r)
		} else if text := out.String(); text != "" && !strings.HasSuffix(text, "-") {
			out.WriteByte('-')
		}
	}

	text := out.String()
	return strings.Trim(text[:min(len(text), maxLength)], "-")
}
