package main

import (
	"bytes"
	"fmt"
	"html"
	"strings"
)

// barChart draws the medians as an SVG image. Each row has its own scale, which starts at zero. The
// image has its own background, because a page's theme can differ from the browser's color scheme.
func barChart(swarmName string, rows []comparison) []byte {
	const (
		width, margin, header = 680, 16, 48
		rowHeight, barHeight  = 38, 12
		barLeft, barWidth     = 230, 300
	)
	height := header + len(rows)*rowHeight + 24
	var svg bytes.Buffer
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img">
<title>skein and %[3]s on three nodes</title>
<style>
text { font-family: system-ui, sans-serif; font-size: 13px; fill: #1f2328 }
.small { font-size: 11px } .right { text-anchor: end }
.page { fill: #fff } .skein { fill: #2f81f7 } .swarm { fill: #8c959f }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .page { fill: #0d1117 } }
</style>
<rect class="page" width="%[1]d" height="%[2]d" rx="6"/>
`, width, height, html.EscapeString(swarmName))
	text := func(class string, x, y int, s string) {
		fmt.Fprintf(&svg, "<text class=%q x=\"%d\" y=\"%d\">%s</text>\n", class, x, y, html.EscapeString(s))
	}
	bar := func(class string, x, y int, length float64, label string) {
		fmt.Fprintf(&svg, "<rect class=%q x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"%d\" rx=\"2\"/>\n", class, x, y, length, barHeight)
		text("small", x+int(length)+6, y+barHeight-2, label)
	}
	bar("skein", barLeft, margin, barHeight, "skein")
	bar("swarm", barLeft+70, margin, barHeight, swarmName)
	text("small right", width-margin, margin+barHeight-2, "Swarm ÷ skein")
	for i, r := range rows {
		y := header + i*rowHeight
		ours, theirs := median(r.skein), median(r.swarm)
		scale := barWidth / max(ours, theirs)
		text("name", margin, y+barHeight+5, strings.ToUpper(r.name[:1])+r.name[1:])
		bar("skein", barLeft, y, ours*scale, number(ours)+" "+r.unit)
		bar("swarm", barLeft, y+barHeight+2, theirs*scale, number(theirs)+" "+r.unit)
		text("right", width-margin, y+barHeight+5, fmt.Sprintf("%.1f ×", r.ratio()))
	}
	text("small", margin, height-margin+2, "Medians on three nodes. Shorter is better. Each row has its own scale.")
	svg.WriteString("</svg>\n")
	return svg.Bytes()
}
