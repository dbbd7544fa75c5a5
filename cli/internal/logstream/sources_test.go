package logstream

import (
	"context"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// cronRuns is a fake cluster with a CronJob, its Jobs and one unrelated Job. Each Job has one Pod.
type cronRuns struct {
	skeinv1connect.ClusterServiceClient
	jobs []string
}

func (c cronRuns) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	var items []string
	switch resource.LookupKind(req.GetKind()).Name {
	case "CronJob":
		return &skeinv1.GetResponse{Document: []byte(`{"metadata":{"name":"backup","uid":"u"}}`)}, nil
	case "Job":
		items = append(items, `{"metadata":{"name":"other","ownerReferences":[{"uid":"x"}]}}`)
		for _, name := range c.jobs {
			items = append(items, `{"metadata":{"name":"`+name+`","ownerReferences":[{"uid":"u"}]}}`)
		}
	case "Pod":
		for _, name := range append([]string{"other"}, c.jobs...) {
			if strings.Contains(req.GetLabelSelector(), name) {
				items = append(items, `{"spec":{"containers":[{"name":"main"}]}}`)
			}
		}
	}
	return &skeinv1.GetResponse{Document: []byte(`{"kind":"List","items":[` + strings.Join(items, ",") + `]}`)}, nil
}

func TestFindSourcesCronJob(t *testing.T) {
	for name, tt := range map[string]struct {
		jobs   []string
		follow bool
		want   LogLabel
	}{
		"one run":     {[]string{"backup-1"}, false, LabelWhenSeveral},
		"three runs":  {[]string{"backup-1", "backup-2", "backup-3"}, false, labelPod},
		"future runs": {[]string{"backup-1"}, true, labelPod},
	} {
		c := &client.Cluster{ClusterServiceClient: cronRuns{jobs: tt.jobs}}
		request := &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: "cj", Name: "backup"}}, Follow: tt.follow}
		if got := FindSources(t.Context(), c, request).Label(false); got != tt.want {
			t.Errorf("%s: label %d, want %d", name, got, tt.want)
		}
	}
}

func TestFindSourcesCustomObject(t *testing.T) {
	t.Parallel()
	for container, want := range map[string]LogLabel{"": labelBoth, "postgres": labelPod} {
		c := &client.Cluster{ClusterServiceClient: cronRuns{}}
		request := &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: "cluster", Name: "db"}}, Container: container}
		if got := FindSources(t.Context(), c, request).Label(false); got != want {
			t.Errorf("container %q: label %d, want %d", container, got, want)
		}
	}
}
