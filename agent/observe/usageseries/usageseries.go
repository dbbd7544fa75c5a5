// Package usageseries defines the series of a day of usage, which nodes record and the API adds up.
package usageseries

import (
	"math"
	"slices"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A series has Steps values, each the average over one Step.
const (
	Step  = 5 * time.Minute
	Steps = 288
)

// Start returns the start of the series whose last step contains now.
func Start(now time.Time) time.Time { return now.Truncate(Step).Add(-(Steps - 1) * Step) }

// RevisionOwner returns the owner under which the Pods of a Deployment's Revision are recorded. It
// is the same for all Revisions, so that deleting an old one does not delete its history.
func RevisionOwner(namespace, revision string) string {
	return namespace + "/" + revision[:strings.LastIndexByte(revision, '-')+1]
}

// ClearBefore deletes the data of the steps that ended before t.
func ClearBefore(s *skeinv1.UsageHistoryResponse, t time.Time) {
	for i := range min(Steps, int(t.Sub(time.Unix(s.GetStartUnix(), 0))/Step)) {
		s.CpuMilli[i] = math.NaN()
		s.MemoryBytes[i] = math.NaN()
		s.Requests[i] = math.NaN()
		s.Errors[i] = math.NaN()
	}
}

// Empty returns series without data.
func Empty(start time.Time) *skeinv1.UsageHistoryResponse {
	unknown := func() []float64 { return slices.Repeat([]float64{math.NaN()}, Steps) }
	return &skeinv1.UsageHistoryResponse{
		StartUnix: start.Unix(), StepSeconds: int64(Step / time.Second),
		CpuMilli: unknown(), MemoryBytes: unknown(), Requests: unknown(), Errors: unknown(),
	}
}

// Add adds one node's series to sum. A step has data if any node has data for it.
func Add(sum, node *skeinv1.UsageHistoryResponse) {
	add(sum.GetCpuMilli(), node.GetCpuMilli())
	add(sum.GetMemoryBytes(), node.GetMemoryBytes())
	add(sum.GetRequests(), node.GetRequests())
	add(sum.GetErrors(), node.GetErrors())
}

func add(sum, values []float64) {
	for i, v := range values[:min(len(values), len(sum))] {
		if math.IsNaN(sum[i]) {
			sum[i] = v
		} else if !math.IsNaN(v) {
			sum[i] += v
		}
	}
}
