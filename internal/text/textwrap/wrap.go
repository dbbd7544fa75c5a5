// Package textwrap measures text and fits it to the width of a terminal. It only breaks lines
// between words, and never inside a command that the user may want to copy.
package textwrap

import (
	"io"
	"regexp"
	"strings"
)

// minWidth is the minimum number of columns that a hanging indent must leave for text.
const minWidth = 28

var (
	// word matches a quoted string or a run of characters other than spaces.
	word = regexp.MustCompile(`[^ "]*"[^"]*"[^ ]*|[^ ]+`)
	// command matches an unquoted command at the start of a line or after a colon. A command
	// extends to the end of the line. If the rest of the line contains ": " or ", ", it is treated
	// as prose instead.
	command = regexp.MustCompile(
		`(?:^ *|: +)((?:skeind?|sudo|ufw|firewall-cmd|iptables|nft|systemctl) (?:[^:,]|[:,][^ ])+)$`)
)

// Wrap breaks each line of text that is wider than columns. Continuation lines align with the last
// column of a tabular line if there is room, and are indented otherwise. A word or command that is
// wider than the terminal is left whole.
func Wrap(text string, columns int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if Width(line) > columns {
			lines[i] = wrapLine(line, columns, hangingIndent(line, columns))
		}
	}
	return strings.Join(lines, "\n")
}

// Fill is like [Wrap] for paragraphs: continuation lines have the indentation of their first line.
func Fill(text string, columns int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = wrapLine(line, columns, indentation(line))
	}
	return strings.Join(lines, "\n")
}

func indentation(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

func hangingIndent(line string, columns int) int {
	indent := indentation(line)
	if gap := strings.LastIndex(strings.TrimRight(line, " "), "  "); gap > indent {
		if column := Width(line[:gap+2]); column <= columns-max(minWidth, widestWord(line[gap+2:], columns)) {
			return column
		}
	}
	return min(indent+2, max(columns-minWidth, 0))
}

// widestWord returns the width of the widest word in text, ignoring words that are wider than
// columns, because no indent helps those.
func widestWord(text string, columns int) int {
	widest := 0
	for _, w := range word.FindAllString(text, -1) {
		if width := Width(w); width <= columns {
			widest = max(widest, width)
		}
	}
	return widest
}

func wrapLine(line string, columns, indent int) string {
	prose := len(line)
	if m := command.FindStringSubmatchIndex(line); m != nil {
		prose = m[2]
	}
	words := word.FindAllStringIndex(line[:prose], -1)
	if prose < len(line) {
		words = append(words, []int{prose, len(line)})
	}
	var b strings.Builder
	column := 0
	end := 0
	for i, w := range words {
		gap, text := line[end:w[0]], line[w[0]:w[1]]
		width := Width(text)
		if i > 0 && column+len(gap)+width > columns {
			b.WriteByte('\n')
			column = 0
			gap = strings.Repeat(" ", min(indent, max(columns-width, 0)))
		}
		b.WriteString(gap)
		b.WriteString(text)
		column = column + len(gap) + width
		end = w[1]
	}
	return b.String()
}

// Writer wraps the messages that are written to a terminal. Each write must be a whole message.
// Prompts, which do not end in a newline, and writes that move the cursor are passed through.
type Writer struct {
	W       io.Writer
	Columns func() int
}

func (w Writer) Write(p []byte) (int, error) {
	text := string(p)
	if strings.HasSuffix(text, "\n") && !strings.ContainsAny(text, "\r\x1b") {
		text = Wrap(text, w.Columns())
	}
	if _, err := io.WriteString(w.W, text); err != nil {
		return 0, err
	}
	return len(p), nil
}
