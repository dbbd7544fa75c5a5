package schema

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
)

// The inputs are real messages from Kubernetes' validation.
func TestTerse(t *testing.T) {
	_, err := labels.Parse("a in b")
	if err == nil {
		t.Fatal("invalid selector was parsed")
	}
	for _, long := range append(validation.IsDNS1123Label("A_b"), err.Error()) {
		short := Terse(long)
		if short == "" || short == long || !strings.Contains(long, short) || strings.Contains(short, "e.g.") || strings.Contains(short, "unable to parse") {
			t.Errorf("Terse(%q) = %q, want the message without its prefix and examples", long, short)
		}
	}
}
