package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A staging holds new volumes with the data of a backup, which no claim uses yet. The cluster deletes
// them if the call ends before bind, for example because this process has exited.
type staging struct {
	*clusterRestore
	plan *skeinv1.RestoreClusterResponse

	call      skeinv1connect.StagedRestoreServiceRunRestoreClientStream
	responses chan *skeinv1.RunRestoreResponse
	// running is done once the call has ended. Its cause is the call's error.
	running context.Context
	end     context.CancelCauseFunc

	nodes map[string]*client.Cluster // the connection for the data of each node
}

// stage writes the data that plan needs to new volumes, and thereby verifies it. It changes nothing
// else. Unless it fails, the caller must call close.
func (r *clusterRestore) stage(ctx context.Context, plan *skeinv1.RestoreClusterResponse) (*staging, error) {
	s := &staging{clusterRestore: r, plan: plan, responses: make(chan *skeinv1.RunRestoreResponse, 1), nodes: map[string]*client.Cluster{}}
	s.running, s.end = context.WithCancelCause(ctx)

	var err error
	s.call, err = s.cluster.RunRestore(s.running)
	if err != nil {
		s.end(err)
		return nil, err
	}
	go s.receive()

	if err := s.writeAll(); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// stagingFailed returns the error of stage, with the assurance that the cluster is as it was.
func (r *clusterRestore) stagingFailed(err error) error {
	const assurance = "; nothing was changed"
	failure := *clierr.From(err)
	if failure.Message == "" { // the user has interrupted the command
		fmt.Fprintln(r.Stderr, "the restore was interrupted"+assurance)
		return err
	}

	failure.Message = strings.TrimSuffix(failure.Message, assurance) + assurance
	if failure.Code == clierr.ExitNoLeader {
		failure.Hint = withRepeat(failure.Hint)
	}
	return &failure
}

// withRepeat adds to the hint of a lost connection that the restore does not continue by itself.
func withRepeat(hint string) string {
	const repeat = "run the command again"
	switch {
	case strings.Contains(hint, repeat):
		return hint
	case hint == "" || hint == "skein status":
		return repeat + ` once "skein status" shows a leader`
	}
	return hint + "; then " + repeat
}

func (s *staging) close() {
	s.end(nil)
	_ = s.call.CloseSend() // net/http ignores the context while it waits for the next request
}

func (s *staging) writeAll() error {
	start := &skeinv1.RunRestoreStart{Replace: s.start.GetReplace()}
	for _, g := range s.plan.GetGroups() {
		start.Groups = append(start.Groups, s.wholeGroup(g))
	}
	placed, err := s.request(&skeinv1.RunRestoreRequest{Start: start})
	if err != nil {
		return err
	}
	if len(placed.GetTargets()) != len(start.GetGroups()) {
		return errWrongGroups
	}

	var results []*skeinv1.StagedGroup
	for i, g := range s.plan.GetGroups() {
		staged, err := s.write(g, placed.GetTargets()[i])
		if s.running.Err() != nil {
			return context.Cause(s.running)
		}
		if err != nil {
			return err
		}
		results = append(results, staged)
		if s.projects[g.GetNamespace()] == nil {
			fmt.Fprintf(s.out, "verified the data of %s\n", formatClaims(g))
		}
	}

	_, err = s.request(&skeinv1.RunRestoreRequest{Staged: results})
	return err
}

var errWrongGroups = errors.New("the cluster's response does not match the volumes of the backup")

// wholeGroup adds the claims of g's archive that the backup has no objects for.
func (s *staging) wholeGroup(g *skeinv1.RestoreGroup) *skeinv1.RestoreGroup {
	claims := slices.Clone(g.GetClaims())
	for _, claim := range s.groupArchive(g).Claims {
		if !slices.Contains(claims, claim) {
			claims = append(claims, claim)
		}
	}
	return &skeinv1.RestoreGroup{Namespace: g.GetNamespace(), Node: g.GetNode(), Claims: claims}
}

// receive reads the responses. It runs during the transfers, so that the loss of the leader ends them.
func (s *staging) receive() {
	for {
		res, err := s.call.Receive()
		if errors.Is(err, io.EOF) {
			err = clierr.Failed("run the command again", "the cluster has ended the restore")
		}
		if err != nil {
			s.end(err)
			return
		}

		select {
		case s.responses <- res:
		case <-s.running.Done():
			return
		}
	}
}

func (s *staging) request(req *skeinv1.RunRestoreRequest) (*skeinv1.RunRestoreResponse, error) {
	_ = s.call.Send(req) // receive gets the cause of a failure

	select {
	case res := <-s.responses:
		return res, nil
	case <-s.running.Done():
	}

	// The call also ends directly after its last response.
	select {
	case res := <-s.responses:
		return res, nil
	default:
		return nil, context.Cause(s.running)
	}
}

// write sends the archive of a group.
func (s *staging) write(g *skeinv1.RestoreGroup, target *skeinv1.StageTarget) (*skeinv1.StagedGroup, error) {
	erase := s.showProgress("restoring")
	defer erase()

	ctx, cancel := context.WithCancel(s.running) // aborts the transfer after a read error
	defer cancel()
	archive, err := s.backup.Read(ctx, s.groupArchive(g))
	if err != nil {
		return nil, err
	}
	defer archive.Close()

	stream, err := s.connectionTo(target).StageGroup(ctx)
	if err != nil {
		return nil, err
	}
	start := &skeinv1.StageGroupStart{Target: target, Claim: g.GetClaims()[0], ChangesClasses: s.plan.GetChangesClasses()}
	if stream.Send(&skeinv1.StageGroupRequest{Start: start}) == nil {
		if err := streamChunks(archive, func(b []byte) error { return stream.Send(&skeinv1.StageGroupRequest{Chunk: b}) }); err != nil {
			return nil, err
		}
	}
	return stream.CloseAndReceive()
}

func (s *staging) connectionTo(target *skeinv1.StageTarget) *client.Cluster {
	node := target.GetNode()
	if s.nodes[node] == nil {
		s.nodes[node] = s.cluster.ViaNode(s.running, target.GetAddresses())
	}
	return s.nodes[node]
}

// check returns an error if the cluster has given up the new volumes.
func (s *staging) check() error { return context.Cause(s.running) }

// bind makes all claims use their new volumes.
func (s *staging) bind() error {
	bound, err := s.request(&skeinv1.RunRestoreRequest{Bind: true})
	if err != nil {
		return err
	}
	if len(bound.GetRestored()) != len(s.plan.GetGroups()) {
		return errWrongGroups
	}

	for i, g := range s.plan.GetGroups() {
		s.printRestored(g, bound.GetRestored()[i])
	}
	return nil
}
