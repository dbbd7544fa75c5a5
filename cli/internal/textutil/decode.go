package textutil

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode converts a file that starts with a byte order mark to UTF-8 without the mark. PowerShell's
// ">" and Notepad write such files. It returns other files unchanged, and their parsers reject what
// is not UTF-8.
func Decode(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // invalid UTF-16 becomes U+FFFD
	return text
}
