package output

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxPullLines limits the number of pulls shown at once, because lines that scroll off the terminal
// cannot be erased.
const maxPullLines = 8

// UpdatePulls shows the progress of the image pulls that subject is waiting for. On a terminal,
// each pull has a line that is redrawn. Without a terminal, a line is printed when the pull starts.
// Each completed pull is reported once.
func (p *Progress) UpdatePulls(subject string, pulls []*skeinv1.ImagePull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.erase()
	var lines []string
	for _, pull := range pulls {
		key := pull.GetNode() + " " + pull.GetImage()
		switch {
		case pull.GetDone() && p.pulls[key]:
			delete(p.pulls, key)
			if line := formatPulled(pull); line != "" {
				fmt.Fprintln(p.w, line)
			}
		case pull.GetDone():
		default:
			if !p.pulls[key] && !p.live {
				fmt.Fprintln(p.w, textutil.Sanitize(pull.GetNode()+" is pulling "+pull.GetImage()))
			}
			p.pulls[key] = true
			lines = append(lines, formatPull(pull))
		}
	}

	p.pullLines[subject] = lines
	if len(lines) == 0 {
		delete(p.pullLines, subject)
	}
	p.draw()
}

// activePullLines returns the pull lines of all subjects, without duplicates.
func (p *Progress) activePullLines() []string {
	var lines []string
	for _, l := range p.pullLines {
		lines = append(lines, l...)
	}
	slices.Sort(lines)
	lines = slices.Compact(lines)
	if n := len(lines); n > maxPullLines {
		lines = append(lines[:maxPullLines-1], fmt.Sprintf("and %d more", n-maxPullLines+1))
	}
	return lines
}

// formatPull describes a pull in progress.
func formatPull(p *skeinv1.ImagePull) string {
	phase := "pulling"
	parts := []string{}
	if p.GetLayers() > 0 {
		amount := fmt.Sprintf("%.1f of %s", float64(p.GetBytesDone())/1e6, textutil.Megabytes(p.GetBytes()))
		if p.GetLayersDone() == p.GetLayers() {
			phase = "unpacking"
			amount = textutil.Megabytes(p.GetBytes())
		}
		parts = append(parts, fmt.Sprintf("%d/%d layers", p.GetLayersDone(), p.GetLayers()), amount)
	}
	if p.GetFetched() > 0 && p.GetElapsedMs() > 0 && phase == "pulling" {
		parts = append(parts, textutil.Megabytes(p.GetFetched()*1000/p.GetElapsedMs())+"/s")
	}
	if len(p.GetFrom()) > 0 {
		parts = append(parts, "from "+strings.Join(p.GetFrom(), ", "))
	}
	return textutil.Sanitize(strings.Join(append([]string{p.GetNode(), phase + " " + p.GetImage()}, parts...), "  "))
}

// formatPulled describes a completed pull. It returns "" for a failed pull, because the Pod's
// status reports the failure.
func formatPulled(p *skeinv1.ImagePull) string {
	if p.GetError() != "" {
		return ""
	}
	took := time.Duration(p.GetElapsedMs()) * time.Millisecond
	line := fmt.Sprintf("%s pulled %s in %s: ", p.GetNode(), p.GetImage(), took.Round(100*time.Millisecond))
	if p.GetFetched() == 0 {
		return textutil.Sanitize(line + "all layers were already present")
	}
	line += textutil.Megabytes(p.GetFetched())
	if len(p.GetFrom()) > 0 {
		line += " from " + strings.Join(p.GetFrom(), ", ")
	}
	return textutil.Sanitize(line)
}
