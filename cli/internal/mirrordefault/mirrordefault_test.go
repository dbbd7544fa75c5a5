package mirrordefault

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type annotations = map[string]string

// A fakeCluster stores the annotations of StorageClasses.
type fakeCluster struct {
	classes  map[string]annotations
	writeErr error // rejects every write
}

type fakeClass struct {
	Metadata struct {
		Name        string      `json:"name"`
		Annotations annotations `json:"annotations"`
	} `json:"metadata"`
}

func (f *fakeCluster) Get(context.Context, *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	var items []fakeClass
	for name, stored := range f.classes {
		var class fakeClass
		class.Metadata.Name = name
		class.Metadata.Annotations = stored
		items = append(items, class)
	}

	document, err := json.Marshal(map[string]any{"items": items})
	return &skeinv1.GetResponse{Document: document}, err
}

func (f *fakeCluster) Apply(_ context.Context, req *skeinv1.ApplyRequest) (*skeinv1.ApplyResponse, error) {
	return &skeinv1.ApplyResponse{}, f.merge(req.GetManifest())
}

func (f *fakeCluster) Patch(_ context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if f.classes[req.GetObject().GetName()] == nil {
		return nil, connect.Errorf(connect.CodeNotFound, "not found")
	}
	return &skeinv1.PatchResponse{}, f.merge(req.GetMergePatch())
}

func (f *fakeCluster) merge(document []byte) error {
	var class fakeClass
	if err := json.Unmarshal(document, &class); err != nil {
		return err
	}
	if f.writeErr != nil {
		return f.writeErr
	}

	merged := annotations{}
	maps.Copy(merged, f.classes[class.Metadata.Name])
	maps.Copy(merged, class.Metadata.Annotations)
	f.classes[class.Metadata.Name] = merged
	return nil
}

func (f *fakeCluster) wantState(t *testing.T, want State) {
	t.Helper()
	list, err := f.Get(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := ParseClasses(list.GetDocument()); err != nil || got.State != want {
		t.Errorf("the classes %v have the state %d (%v), want %d", f.classes, got.State, err, want)
	}
}

func TestTurnOn(t *testing.T) {
	for name, tt := range map[string]struct {
		classes map[string]annotations
		want    State
		warning string
	}{
		"no class":       {want: On},
		"class of 0.4.0": {classes: map[string]annotations{Class: {annotationDefault: "true"}}, want: On},
		"turned off":     {classes: map[string]annotations{Class: {annotationDefault: "false"}}, want: On},
		"another default class": {
			classes: map[string]annotations{"nas": {annotationBetaDefault: "true"}, "slow": {annotationDefault: "false"}},
			want:    On, warning: "storageclass/nas is a default class too",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeCluster{classes: map[string]annotations{}}
			maps.Copy(f.classes, tt.classes)

			warnings, err := TurnOn(t.Context(), f)
			if err != nil {
				t.Fatal(err)
			}
			f.wantState(t, tt.want)

			if tt.warning == "" && len(warnings) > 0 || tt.warning != "" && (len(warnings) != 1 || !strings.Contains(warnings[0], tt.warning)) {
				t.Errorf("got the warnings %q, want %q", warnings, tt.warning)
			}
		})
	}
}

func TestTurnOnReturnsOtherErrors(t *testing.T) {
	for name, tt := range map[string]struct {
		cluster fakeCluster
		want    connect.Code
	}{
		"every class is rejected": {fakeCluster{writeErr: connect.Errorf(connect.CodeFailedPrecondition, "denied by a policy")}, connect.CodeFailedPrecondition},
		"the leader is lost":      {fakeCluster{writeErr: connect.Errorf(connect.CodeUnavailable, "no leader")}, connect.CodeUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			f := &tt.cluster
			f.classes = map[string]annotations{}

			if warnings, err := TurnOn(t.Context(), f); connect.CodeOf(err) != tt.want || len(warnings) > 0 {
				t.Errorf("TurnOn() = %q, %v; want only an error with the code %v", warnings, err, tt.want)
			}
			f.wantState(t, Absent)
		})
	}
}

func TestTurnOff(t *testing.T) {
	f := &fakeCluster{classes: map[string]annotations{}}
	if _, err := TurnOff(t.Context(), f); err != nil {
		t.Fatal(err)
	}
	f.wantState(t, Absent)

	// Claims that already name the class must still get thin volumes.
	f.classes[Class] = annotations{annotationDefault: "true", annotationAutomatic: "true"}
	if _, err := TurnOff(t.Context(), f); err != nil {
		t.Fatal(err)
	}
	f.wantState(t, Off)
	if diff := cmp.Diff(annotations{annotationDefault: "false", annotationAutomatic: "true"}, f.classes[Class]); diff != "" {
		t.Errorf("annotations (-want +got):\n%s", diff)
	}
}

func TestParseClassesRejectsOtherOutput(t *testing.T) {
	if _, err := ParseClasses([]byte("no storageclasses")); err == nil {
		t.Error("ParseClasses() accepted text that is not JSON")
	}
}
