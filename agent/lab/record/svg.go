package main

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"strings"
	"time"
)

const (
	columns    = 120
	rows       = 26
	lineHeight = 18
	charWidth  = 8
	margin     = 12

	// Playback follows the recorded times, but is slowed down where the output is too fast to read.
	minLineTime    = 120 * time.Millisecond
	minSectionTime = 2 * time.Second // before a line that starts a section
	finalPause     = 5 * time.Second
)

// render returns an SVG image that plays lines in a loop. All lines form one tall page. A CSS
// animation scrolls the page and moves a rectangle that hides the lines not yet printed.
func render(lines []line) []byte {
	var page, scroll, cover bytes.Buffer
	var times []time.Duration
	var now, previous time.Duration
	for _, l := range lines {
		class := ""
		pause := minLineTime
		switch {
		case strings.HasPrefix(l.text, "== "):
			class = ` class="section"`
			pause = minSectionTime
		case strings.HasPrefix(l.text, "$ "):
			class = ` class="command"`
		}
		now += max(l.at-previous, pause)
		previous = l.at
		for _, row := range wrap(l.text) {
			times = append(times, now)
			fmt.Fprintf(&page, `<text y="%d"%s>`, len(times)*lineHeight-5, class)
			_ = xml.EscapeText(&page, []byte(row)) // a bytes.Buffer never fails
			page.WriteString("</text>\n")
		}
	}
	total := now + finalPause
	for i, at := range times {
		percent := 100 * at.Seconds() / total.Seconds()
		fmt.Fprintf(&scroll, "%.3f%%{transform:translateY(%dpx)}", percent, -max(i+1-rows, 0)*lineHeight)
		fmt.Fprintf(&cover, "%.3f%%{transform:translateY(%dpx)}", percent, min(i+1, rows)*lineHeight)
	}
	width := columns * charWidth
	height := rows * lineHeight
	return fmt.Appendf(nil, template, width+2*margin, height+2*margin, margin, width, height,
		total.Seconds(), &scroll, &cover, &page)
}

const template = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" xml:space="preserve">
<style>
text{font:13px Menlo,Consolas,"DejaVu Sans Mono",monospace;fill:#c9d1d9;white-space:pre}
.section{fill:#f2cc60;font-weight:bold}
.command{fill:#7ee787}
#page{animation:scroll %.1[6]fs step-end infinite}
#cover{animation:cover %.1[6]fs step-end infinite}
@keyframes scroll{%[7]s}
@keyframes cover{0%%{transform:none}%[8]s}
</style>
<rect width="%[1]d" height="%[2]d" rx="8" fill="#0d1117"/>
<svg x="%[3]d" y="%[3]d" width="%[4]d" height="%[5]d">
<g id="page">
%[9]s</g>
<rect id="cover" width="%[4]d" height="%[5]d" fill="#0d1117" style="transform:translateY(%[5]dpx)"/>
</svg>
</svg>
`

// wrap splits text into rows that fit the terminal, at spaces where possible.
func wrap(text string) []string {
	var out []string
	rest := []rune(text)
	for len(rest) > columns {
		n := columns
		for n > 0 && rest[n-1] != ' ' {
			n--
		}
		if n == 0 {
			n = columns
		}
		out = append(out, string(rest[:n]))
		rest = rest[n:]
	}
	return append(out, string(rest))
}
