package cli

import (
	"context"
	"fmt"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// jobPods returns the JSON list of a Job's Pods if selector selects a Job, and "" otherwise.
func jobPods(selector string) string {
	name, ok := strings.CutPrefix(selector, "batch.kubernetes.io/job-name=")
	if !ok {
		return ""
	}
	if name == "drained" {
		return `{"kind":"List","items":[
			{"kind":"Pod","metadata":{"name":"drained-1","creationTimestamp":"2026-01-02T03:04:05Z"},"status":{"containerStatuses":[{"state":{"terminated":{}}}]}},
			{"kind":"Pod","metadata":{"name":"drained-2","creationTimestamp":"2026-01-02T03:04:06Z"},"spec":{"nodeName":"n2"},"status":{"containerStatuses":[{"state":{"running":{}}}]}}]}`
	}
	return fmt.Sprintf(`{"kind":"List","items":[{"kind":"Pod","metadata":{"name":"%s-1"},"status":{"containerStatuses":[{"name":"%s","state":{"running":{}}}]}}]}`, name, name)
}

// watchJob reports a Job as running and then as finished. The Job's name determines the outcome.
func (f *fake) watchJob(ctx context.Context, name string, stream skeinv1connect.ClusterServiceWatchServerStream) error {
	end := `{"type":"Complete","status":"True"}`
	record := `{"lastPod":"` + name + `-1"}`
	retries := 0
	if name == "retried" {
		retries = 2
	}
	if name == "fails" || name == "retried" {
		end = `{"type":"Failed","status":"True","reason":"BackoffLimitExceeded","message":"Job has reached the specified backoff limit"}`
		record = `{"lastExit":42,"lastFailed":"` + name + `-1","lastWhy":"container main exited with code 42 (Error)"}`
	}
	if name == "endless" {
		end = ""
	}
	for _, conditions := range []string{"", end} {
		document := fmt.Sprintf(`{"metadata":{"name":%q,"annotations":{"skein.dev/job-record":%q}},"spec":{"backoffLimit":%d},"status":{"startTime":"2026-01-02T03:04:05Z","completionTime":"2026-01-02T03:04:08Z","conditions":[%s]}}`, name, record, retries, conditions)
		if err := stream.Send(&skeinv1.WatchResponse{Document: []byte(document)}); err != nil {
			return err
		}
		if err := stream.Send(&skeinv1.WatchResponse{Synced: true}); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return ctx.Err()
}
