package manifest

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
)

func TestExplainFields(t *testing.T) {
	for _, tt := range []struct {
		kind, path string
		all        bool
		want       []string
	}{
		{"pod", "spec.containers", false, []string{"KIND:       Pod\nVERSION:    v1\n\nFIELD: containers <[]Container>\n", "List of containers belonging to the pod.", "  image\t<string>\n    Container image name."}},
		{"deploy", "", false, []string{"GROUP:      apps\n", "  spec\t<DeploymentSpec>\n", "  status\t<DeploymentStatus> -set by the cluster-\n"}},
		{"pod", "spec", false, []string{"  ephemeralContainers\t<[]EphemeralContainer> -not supported"}},
		{"deploy", "spec.template", true, []string{"  spec\t<PodSpec>\n", "      image\t<string>\n"}},
		{"pod", "metadata.labels", false, []string{"FIELD: labels <map[string]string>\n"}},
	} {
		kind, _ := object.Lookup(tt.kind)
		var path []string
		if tt.path != "" {
			path = strings.Split(tt.path, ".")
		}
		got, err := ExplainFields(kind, path, tt.all)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s.%s: output does not contain %q:\n%s", tt.kind, tt.path, want, got)
			}
		}
	}
	pod, _ := object.Lookup("pod")
	_, err := ExplainFields(pod, []string{"spec", "containres"}, false)
	var unknown *UnknownFieldError
	if !errors.As(err, &unknown) || unknown.Near != "containers" {
		t.Errorf("misspelled field: got %v, want a suggestion of containers", err)
	}
}

func TestExplainFieldsAllKinds(t *testing.T) {
	for _, kind := range object.Kinds() {
		if text, err := ExplainFields(kind, nil, true); err != nil || !strings.Contains(text, "metadata") {
			t.Errorf("ExplainFields(%s): got error %v, want output that lists metadata:\n%s", kind.Name, err, text)
		}
	}
}
