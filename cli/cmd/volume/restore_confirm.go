package volume

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restoreOp tracks the restore of one claim.
type restoreOp struct {
	session   *cmdutil.Session
	cluster   *client.Cluster
	claim     string
	oldVolume string // volume before the restore, or empty
	sent      bool   // all data has been sent
}

func newRestoreOp(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string) (r *restoreOp, err error) {
	r = &restoreOp{session: s, cluster: cluster, claim: claim}
	r.oldVolume, err = r.volume(ctx)
	return r, err
}

// volume returns the name of the claim's current volume, or "" if the claim or its volume does not
// exist.
func (r *restoreOp) volume(ctx context.Context) (string, error) {
	var claim struct {
		Spec struct {
			VolumeName string `json:"volumeName"`
		} `json:"spec"`
	}
	if found, err := r.read(ctx, "persistentvolumeclaims", r.claim, &claim); !found || claim.Spec.VolumeName == "" {
		return "", err
	}
	// The volume is missing if the claim was restored from another cluster's snapshot.
	found, err := r.read(ctx, "persistentvolumes", claim.Spec.VolumeName, &struct{}{})
	if !found {
		return "", err
	}
	return claim.Spec.VolumeName, nil
}

func (r *restoreOp) read(ctx context.Context, kind, name string, into any) (found bool, err error) {
	resp, err := r.cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: r.cluster.Namespace, Name: name, Format: skeinv1.Format_FORMAT_JSON})
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeNotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(resp.GetDocument(), into); err != nil {
		return false, fmt.Errorf("read %s %s: %w", kind, name, err)
	}
	return true, nil
}

// confirm asks the user before a claim's data is replaced with the backup of another claim. It does
// not ask if the claim is empty, for example when a database is copied for tests. It also does not
// ask if stdin is not a terminal, for example when a script refreshes such a copy every night.
func (r *restoreOp) confirm(c *cli.Context, file *grouparchive.Index) error {
	backup, _ := file.Find(r.claim)
	s := r.session
	name := r.cluster.Namespace + "/" + r.claim
	if backup.Claim == "" || backup.Claim == name || r.oldVolume == "" || c.Bool("force") || !s.InTTY {
		return nil
	}
	fmt.Fprintf(s.Stderr, "persistentvolumeclaim %s already has data, and the backup is of another claim, %s as of "+
		"%s. Type yes to replace the data: ",
		textutil.Sanitize(name), textutil.Sanitize(backup.Claim), backup.Moment.UTC().Format(time.RFC3339))
	if line, _ := bufio.NewReader(s.Stdin).ReadString('\n'); strings.TrimSpace(line) != "yes" { // a read error counts as no
		return clierr.Failed("", "nothing was changed")
	}
	return nil
}

const (
	// settleTime is how long an interrupted restore may take to finish on the server.
	settleTime = time.Second
	// statusTimeout limits how long to wait for the outcome of an interrupted restore.
	statusTimeout = 3 * time.Second
)

// interruptedError returns an error that describes the state of the claim after the user
// interrupted the restore.
func (r *restoreOp) interruptedError(ctx context.Context) error {
	subject := "persistentvolumeclaim/" + r.claim
	hint := "skein volume describe " + textutil.ShellQuote(r.claim)
	unchanged := subject + " keeps its previous data"
	if r.oldVolume == "" {
		unchanged = subject + " has no data"
	}
	if !r.sent {
		return &clierr.Failure{Message: "the restore was interrupted before all data was sent: " + unchanged, Code: clierr.ExitCanceled}
	}
	ctx, cancel := interrupt.Cleanup(ctx, statusTimeout)
	defer cancel()
	for deadline := time.Now().Add(settleTime); ; {
		current, err := r.volume(ctx)
		switch {
		case err != nil:
			return &clierr.Failure{
				Message: "stopped waiting for the restore: " + subject + " has either the restored data or its previous data",
				Hint:    `run "` + hint + `" to see which volume the claim uses; before the restore, the volume was ` + textutil.OrNone(r.oldVolume), Code: clierr.ExitCanceled,
			}
		case current != r.oldVolume:
			return &clierr.Failure{Message: "stopped waiting: " + subject + " was restored, and its Pods are still being restarted", Hint: hint, Code: clierr.ExitCanceled}
		case time.Now().After(deadline):
			return &clierr.Failure{Message: "the restore was interrupted: " + unchanged, Hint: hint, Code: clierr.ExitCanceled}
		}
		client.Sleep(ctx, cmdutil.InitialBackoff)
	}
}
