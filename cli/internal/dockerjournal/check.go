package dockerjournal

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A PageCheck is x-skein.trial.check. It replaces the comparison of the pages, unless it is zero.
type PageCheck struct{ Path, Text string }

// A Baseline summarizes how a project works in Docker.
type Baseline struct {
	Ports, Pages int
	Unchecked    []string // the parts that no check covers
}

// TakeBaseline makes the cluster record the ports and pages of a project while Docker serves it. The
// records of its whole group must be stored.
func TakeBaseline(ctx context.Context, cluster *client.Cluster, namespace string, check PageCheck) (Baseline, error) {
	request := &skeinv1.TakeDockerBaselineRequest{Namespace: namespace, CheckPath: check.Path, CheckText: check.Text}
	response, err := cluster.TakeDockerBaseline(client.Idempotent(ctx), request)
	return Baseline{Ports: int(response.GetPorts()), Pages: int(response.GetPages()), Unchecked: response.GetUnchecked()}, err
}

// A Verdict is the result of the check after a move.
type Verdict struct {
	Passed  bool
	Remarks []string // differences that do not fail the move

	// These fields describe a failure. Service may be empty.
	Namespace, Service, Reason, Hint string
	Log                              []string // the last lines of the service
}

// Judge compares a group of projects in skein with their baselines, once their releases are submitted.
// progress, if not nil, gets each new reason for the wait. An error means that there is no verdict.
func Judge(ctx context.Context, cluster *client.Cluster, namespaces []string, progress func(namespace, waitingFor string)) (verdict Verdict, _ error) {
	err := cluster.Repeat(ctx, func(ctx context.Context) error {
		stream, err := cluster.JudgeDockerMove(ctx, &skeinv1.JudgeDockerMoveRequest{Namespaces: namespaces})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }()

		for {
			m, err := stream.Receive()
			if err != nil {
				return err
			}
			if m.GetDone() {
				verdict = Verdict{
					Passed: m.GetPassed(), Remarks: m.GetRemarks(),
					Namespace: m.GetNamespace(), Service: m.GetService(), Reason: m.GetReason(), Hint: m.GetHint(), Log: m.GetLog(),
				}
				return nil
			}
			if progress != nil {
				progress(m.GetNamespace(), m.GetReason())
			}
		}
	})
	return verdict, err
}
