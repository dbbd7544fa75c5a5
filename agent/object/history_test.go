package object

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	placement "github.com/skein-dev/skein/agent/scheduling"
)

func TestPlacementRecordIsBounded(t *testing.T) {
	long := strings.Repeat("n", 63)
	c := placement.Choice{Survey: &placement.Survey{Nodes: 5000}, Best: [3]placement.Score{{Node: long + "1", Missing: 31}, {Node: long + "2"}, {Node: long + "3"}}}
	for f := placement.NotReady; f <= placement.Disk; f++ {
		c.Survey.Refused = append(c.Survey.Refused, placement.Reason{Filter: f, Nodes: 1000})
	}
	p := &corev1.Pod{}
	RecordPlacement(p, c)
	if text := p.Annotations[AnnotationPlaced]; len(text) > maxPlacementBytes || !strings.Contains(text, long+"1") {
		t.Errorf("got %d bytes, want at most %d including the chosen node: %s", len(text), maxPlacementBytes, text)
	}
}
