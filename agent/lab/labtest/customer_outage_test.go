//go:build lab

package labtest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// A customerOutage is what the customer saw during one action.
type customerOutage struct {
	what            string
	start           time.Time
	orders, uploads streamOutage
	finished        bool // the site has recovered, and its data was verified
}

// A streamOutage is the part of a customerOutage that concerns one kind of item.
type streamOutage struct {
	from, until time.Time // the longest period without an acknowledgement
	ongoing     bool      // that period has not ended
	failures    []customerItem
	lost        int
}

func (o streamOutage) seconds() float64 { return o.until.Sub(o.from).Seconds() }

// outageSince returns the outage from start until now, without the number of lost items.
func (s *customerStream) outageSince(start time.Time) streamOutage {
	times := []time.Time{start}
	for _, item := range s.filter(func(item customerItem) bool { return item.acknowledged() && item.done.After(start) }) {
		times = append(times, item.done)
	}
	slices.SortFunc(times, time.Time.Compare)
	times = append(times, time.Now())

	o := streamOutage{from: start, until: start, failures: s.failuresSince(start)}
	for i := 1; i < len(times); i++ {
		if times[i].Sub(times[i-1]) > o.until.Sub(o.from) {
			o.from = times[i-1]
			o.until = times[i]
			o.ongoing = i == len(times)-1
		}
	}
	return o
}

// measure runs an action, waits until the site works, and verifies its data. It records the outage
// even if the step ends early.
func (c *customer) measure(what string, action func()) customerOutage {
	c.l.Helper()
	o := customerOutage{what: what, start: time.Now()}
	observe := func() {
		o.orders = c.orders.outageSince(o.start)
		o.uploads = c.uploads.outageSince(o.start)
	}
	defer func() {
		if !o.finished {
			observe()
		}
		c.outages = append(c.outages, o)
		c.l.Logf("%s%s%s", c.formatOutages(o), describeFailures(c.orders.kind, o.orders.failures), describeFailures(c.uploads.kind, o.uploads.failures))
	}()

	action()
	c.awaitService(5)
	observe()

	o.orders.lost = c.orders.verify()
	o.uploads.lost = c.uploads.verify()
	o.finished = true
	return o
}

// measureHarmless is like measure, for an action during which no request may fail.
func (c *customer) measureHarmless(what string, action func()) {
	c.l.Helper()
	o := c.measure(what, action)
	if failed := len(o.orders.failures) + len(o.uploads.failures); failed > 0 {
		c.l.Errorf("%s: %d requests have failed, want none", what, failed)
	}
}

// report logs all outages.
func (c *customer) report() {
	c.l.Logf("An outage is the longest time without an acknowledgement, so it is at least %.1f s for %s and %.1f s for uploads.\n"+
		"LOST includes the losses that a step allows.%s", 1/float64(c.orders.rate), c.orders.kind, 1/float64(c.uploads.rate), c.formatOutages(c.outages...))
}

// formatOutages returns a table that starts on a new line.
func (c *customer) formatOutages(outages ...customerOutage) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\nSTART\t%s: OUTAGE\tFAILED\tLOST\tUPLOADS: OUTAGE\tFAILED\tLOST\tSTEP (%s)\n", strings.ToUpper(c.orders.kind), c.host)
	for _, o := range outages {
		fmt.Fprint(w, o.start.Format(time.TimeOnly), "\t")
		for _, s := range []streamOutage{o.orders, o.uploads} {
			fmt.Fprintf(w, "%.1f s\t%d\t%d\t", s.seconds(), len(s.failures), s.lost)
		}
		if !o.finished {
			fmt.Fprint(w, "ABORTED, NOT VERIFIED: ")
		}
		fmt.Fprintln(w, o.what)
	}
	_ = w.Flush() // writing to a Builder cannot fail
	return b.String()
}

var customerPort = regexp.MustCompile(`:\d+->`)

// describeFailures returns a line for each distinct error.
func describeFailures(kind string, failures []customerItem) string {
	times := map[string][]time.Time{}
	for _, item := range failures {
		text := customerPort.ReplaceAllString(item.err.Error(), "->")
		times[text] = append(times[text], item.sent)
	}

	var lines []string
	for text, at := range times {
		lines = append(lines, fmt.Sprintf("sent %s to %s, %d %s: %s\n", at[0].Format(time.StampMilli), at[len(at)-1].Format(time.StampMilli), len(at), kind, text))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}
