//go:build lab && hosts

package labtest

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object/core"
)

// A drillTimeline shows where the time goes between a power cut and the next order.
type drillTimeline struct {
	d         *drill
	customers []*customer
	start     time.Time
	stop      func() // ends watchAddress

	mu      sync.Mutex
	entries []drillTimelineEntry
}

type drillTimelineEntry struct {
	at   time.Time
	text string
}

// startTimeline starts the timeline of a power cut that is about to happen. The caller must call log.
func (d *drill) startTimeline(victim string, customers ...*customer) *drillTimeline {
	tl := &drillTimeline{d: d, customers: customers, start: time.Now()}
	tl.add(tl.start, "cutting the power of %s", victim)

	ctx, cancel := context.WithCancel(d.Context())
	var watches sync.WaitGroup
	for _, host := range d.running() {
		if host != victim {
			watches.Go(func() { tl.watchAddress(ctx, host) })
		}
	}
	tl.stop = func() {
		cancel()
		watches.Wait()
	}
	return tl
}

// add ignores what happened before the power cut.
func (tl *drillTimeline) add(at time.Time, format string, args ...any) {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	if !at.Before(tl.start) {
		tl.entries = append(tl.entries, drillTimelineEntry{at, fmt.Sprintf(format, args...)})
	}
}

// holdsDrillAddress reports whether a host is running and has the floating address.
func holdsDrillAddress(host string) bool {
	var addrs []net.Addr
	err := place.Node(name, host).Do(func() (err error) {
		addrs, err = net.InterfaceAddrs()
		return err
	})
	return err == nil && slices.ContainsFunc(addrs, func(a net.Addr) bool { return strings.HasPrefix(a.String(), drillAddress+"/") })
}

// watchAddress polls a host's interfaces, because no Event records the move of an address.
func (tl *drillTimeline) watchAddress(ctx context.Context, host string) {
	for held := holdsDrillAddress(host); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		holds := holdsDrillAddress(host)
		switch {
		case holds && !held:
			tl.add(time.Now(), "%s has the address", host)
		case held && !holds:
			tl.add(time.Now(), "%s no longer has the address", host)
		}
		held = holds
	}
}

// log completes and logs the timeline. It does not fail the test, and also works without a cluster.
func (tl *drillTimeline) log() {
	tl.stop()
	for _, c := range tl.customers {
		tl.addCustomer(c)
	}
	tl.addEvents()
	tl.addPods()

	slices.SortStableFunc(tl.entries, func(a, b drillTimelineEntry) int { return a.at.Compare(b.at) })
	var b strings.Builder
	for _, e := range tl.entries {
		fmt.Fprintf(&b, "\n%6.1f s  %.160s", e.at.Sub(tl.start).Seconds(), e.text)
	}
	tl.d.Logf("timeline from %s; a line with ~ happened up to a second later:%s", tl.start.Format(time.StampMilli), b.String())
}

func (tl *drillTimeline) addCustomer(c *customer) {
	for _, s := range c.streams() {
		o := s.outageSince(tl.start)
		tl.add(o.from, "%s: the longest wait for %s begins", c.host, s.kind)
		if !o.ongoing {
			tl.add(o.until, "%s: %s succeed again", c.host, s.kind)
		}
	}
}

// get decodes a list of objects. After an error, the timeline has that instead of the objects.
func (tl *drillTimeline) get(into any, args ...string) {
	got := tl.d.try(slices.Concat([]string{"get"}, args, []string{"-o", "json", "--request-timeout", "5s"})...)
	if err := json.Unmarshal([]byte(got.out), into); err != nil {
		tl.add(time.Now(), "cannot get %s: %v: %s", args[0], err, strings.TrimSpace(got.err))
	}
}

func (tl *drillTimeline) addEvents() {
	var events corev1.EventList
	tl.get(&events, "events", "-A")

	for _, e := range events.Items {
		if e.Reason == "Started" { // nodes report it late, and the Pod's status has the time
			continue
		}

		at := e.EventTime.Time
		if e.Series != nil {
			at = e.Series.LastObservedTime.Time
		}
		tl.add(at, "%s %s: %s", e.InvolvedObject.Name, e.Reason, e.Message)
	}
}

// addPods adds the times in the status of the Pods, which are rounded down to seconds.
func (tl *drillTimeline) addPods() {
	var pods corev1.PodList
	tl.get(&pods, "pods", "-A")

	for _, pod := range pods.Items {
		for _, c := range pod.Status.ContainerStatuses {
			if last := c.LastTerminationState.Terminated; last != nil {
				tl.add(last.FinishedAt.Time, "~ %s exited with code %d", pod.Name, last.ExitCode)
			}
			if running := c.State.Running; running != nil {
				tl.add(running.StartedAt.Time, "~ %s started on %s, after %d restarts", pod.Name, pod.Spec.NodeName, c.RestartCount)
			}
		}
		if isReady(&pod) {
			tl.add(core.PodCondition(&pod, corev1.PodReady).LastTransitionTime.Time, "~ %s is ready", pod.Name)
		}
	}
}
