package clitest

import "strings"

// Screen returns what remains visible after writing text to a terminal that supports \n, cursor up
// and erase line.
func Screen(text string) string {
	var lines []string
	line := ""
	for text != "" {
		switch {
		case strings.HasPrefix(text, "\x1b[1A"):
			line = lines[len(lines)-1]
			lines = lines[:len(lines)-1]
			text = text[len("\x1b[1A"):]
		case strings.HasPrefix(text, "\r\x1b[2K"):
			line = ""
			text = text[len("\r\x1b[2K"):]
		case text[0] == '\n':
			lines = append(lines, line)
			line = ""
			text = text[1:]
		default:
			line = line + text[:1]
			text = text[1:]
		}
	}
	return strings.Join(append(lines, line), "\n")
}
