package textutil

import "strings"

// LoneCRWarning describes the effect of a line that [LineWithLoneCR] has found in an env file.
const LoneCRWarning = "a carriage return (CR) does not end a line, so the text after it is not read as a variable; save the file with LF or CRLF line endings"

// LineWithLoneCR returns the number of the first line that has text after a carriage return, or 0
// if there is none.
func LineWithLoneCR(text string) int {
	number := 0
	for line := range strings.Lines(text) {
		number++
		if strings.Contains(strings.TrimRight(line, "\r\n"), "\r") {
			return number
		}
	}
	return 0
}
