package replicaset

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/consensus/state"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// parsePods builds Pods from text such as "a b-starting c-stopping". Each name may be followed by
// any of the modifiers below.
func parsePods(text string) []*cache.Pod {
	var out []*cache.Pod
	for i, field := range strings.Fields(text) {
		words := strings.Split(field, "-")
		p := &cache.Pod{
			Key: state.Key{Kind: "Pod", Name: words[0]}, Node: fmt.Sprint("n", i), Phase: corev1.PodRunning, Ready: true, Probed: true,
			Created: noon.Add(time.Duration(i)*time.Minute - time.Hour), CreatedAt: noon.Add(-time.Hour), Since: noon.Add(-time.Hour),
		}
		p.Labels = map[string]string{appsv1.ControllerRevisionHashLabelKey: "hash"}
		for _, w := range words[1:] {
			switch w {
			case "starting":
				p.Ready = false
			case "fresh":
				p.Since = noon.Add(-time.Second)
			case "stopping":
				p.Ready = false
				p.Deleting = true
			case "ended":
				p.Ready = false
				p.Phase = corev1.PodFailed
			case "refused":
				p.Ready = false
				p.Phase = corev1.PodFailed
				p.CreatedAt = noon.Add(-time.Second)
			case "evicted":
				p.Evicted = "its node is being drained"
			case "cheap":
				p.Cost = -1
			case "adopted":
				p.Labels = nil
			default:
				panic(w)
			}
		}
		out = append(out, p)
	}
	return out
}

func formatStep(d step) string {
	var out []string
	if d.create > 0 {
		out = append(out, fmt.Sprint("+", d.create))
	}
	for _, p := range d.adopt {
		out = append(out, "adopt "+p.Key.Name)
	}
	for _, r := range d.remove {
		out = append(out, "-"+r.pod.Key.Name)
	}
	for _, p := range d.release {
		out = append(out, "release "+p.Key.Name)
	}
	return strings.Join(out, " ")
}

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		name          string
		replicas      int
		pods, unowned string
		want          string
	}{
		{"creates all Pods at once", 3, "", "", "+3"},
		{"terminating Pods do not count", 3, "a b c-stopping", "", "+1"},
		{"no missing Pods", 3, "a b c-starting", "", ""},
		{"removes the newest first", 2, "a b c", "", "-c"},
		{"prefers a Pod that is not ready", 2, "a b-starting c", "", "-b"},
		{"prefers a lower deletion cost", 2, "a-cheap b c", "", "-a"},
		{"scale to zero", 0, "a b", "", "-b -a"},

		{"user's Pod is not surplus", 3, "a b c", "debug", ""},
		{"adopts instead of creating", 3, "a", "debug", "+1 adopt debug"},
		{"releases an adopted Pod instead of deleting it", 2, "a b debug-adopted", "", "release debug"},
		{"does not adopt a terminated Pod", 1, "", "debug-ended", "+1"},

		{"replaces a terminated Pod", 2, "a b-ended", "", "+1"},
		{"backs off after a rejected Pod", 2, "a b-refused", "", ""},
		{"keeps a terminated Pod until its replacement is available", 2, "a b-ended c-starting", "", ""},
		{"then removes the terminated Pod", 2, "a b-ended c", "", "-b"},
		{"limits the number of terminated Pods", 1, "a-ended b-ended c-ended d-ended e-ended f-starting", "", "-a -b"},

		{"creates the replacement of an evicted Pod first", 2, "a b-evicted", "", "+1"},
		{"keeps the evicted Pod until its replacement is available", 2, "a b-evicted c-starting", "", ""},
		{"then removes the evicted Pod", 2, "a b-evicted c", "", "-b"},
		{"removes one evicted Pod per available replacement", 2, "a-evicted b-evicted c d-starting", "", "-b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := formatStep(strategy{replicas: c.replicas}.Plan(parsePods(c.pods), parsePods(c.unowned), noon)); got != c.want {
				t.Errorf("Plan(%q, %q) = %q, want %q", c.pods, c.unowned, got, c.want)
			}
		})
	}
}

// If the node rejects every Pod, the delay between creations grows.
func TestPlanBacksOffForFailingPods(t *testing.T) {
	w := strategy{replicas: 1}
	var pods []*cache.Pod
	now := noon
	created := 0
	for end := noon.Add(10 * time.Minute); now.Before(end); {
		d := w.Plan(pods, nil, now)
		if d.create > 0 {
			created++
			p := parsePods("x-ended")[0]
			p.Key.Name = fmt.Sprint("x", created)
			p.CreatedAt = now
			pods = append(pods, p)
			continue
		}
		if d.requeueAfter <= 0 {
			t.Fatalf("no requeue after %d Pods", created)
		}
		now = now.Add(d.requeueAfter)
	}
	if created < 4 || created > 20 {
		t.Errorf("created %d Pods in ten minutes, want 4 to 20", created)
	}
}
