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
	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restoring is a claim that is about to get the data of a backup.
type restoring struct {
	session *cmdutil.Session
	cluster *client.Cluster
	claim   string
	had     string // the volume that it had before; empty: none
	sent    bool   // all that the cluster needs for it
}

func newRestoring(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string) (r *restoring, err error) {
	r = &restoring{session: s, cluster: cluster, claim: claim}
	r.had, err = r.volume(ctx)
	return r, err
}

// volume names the volume that the claim has now, empty if there is none with data.
func (r *restoring) volume(ctx context.Context) (string, error) {
	var claim struct {
		Spec struct {
			VolumeName string `json:"volumeName"`
		} `json:"spec"`
	}
	if there, err := r.read(ctx, "persistentvolumeclaims", r.claim, &claim); !there || claim.Spec.VolumeName == "" {
		return "", err
	}
	// That of a claim which came from the snapshot of another cluster is missing.
	there, err := r.read(ctx, "persistentvolumes", claim.Spec.VolumeName, &struct{}{})
	if !there {
		return "", err
	}
	return claim.Spec.VolumeName, nil
}

func (r *restoring) read(ctx context.Context, kind, name string, into any) (there bool, err error) {
	answer, err := r.cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: r.cluster.Namespace, Name: name, Format: skeinv1.Format_FORMAT_JSON})
	var told *connect.Error
	if errors.As(err, &told) && told.Code() == connect.CodeNotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(answer.GetDocument(), into); err != nil {
		return false, fmt.Errorf("read %s %s: %w", kind, name, err)
	}
	return true, nil
}

// allow asks a person before the data of a claim is replaced by that of another one. A claim without data
// gets any: a copy of a database, for tests. So does one in a script, which may make such a copy each night.
func (r *restoring) allow(c *cli.Context, file *grouparchive.Index) error {
	backup, _ := file.Find(r.claim)
	s, own := r.session, r.cluster.Namespace+"/"+r.claim
	if backup.Claim == "" || backup.Claim == own || r.had == "" || c.Bool("force") || !s.InTTY {
		return nil
	}
	fmt.Fprintf(s.Stderr, "persistentvolumeclaim %s has data of its own, and the backup is of another claim, %s as of %s. Type yes to replace the data: ",
		textutil.Sanitize(own), textutil.Sanitize(backup.Claim), backup.Moment.UTC().Format(time.RFC3339))
	if line, _ := bufio.NewReader(s.Stdin).ReadString('\n'); strings.TrimSpace(line) != "yes" { // no answer is none
		return clierr.Failed("", "nothing was changed")
	}
	return nil
}

const (
	// settles is how long a restoration may take to end that was broken off.
	settles = time.Second
	// lookPatience is how long the cluster may take to tell how it has ended.
	lookPatience = 3 * time.Second
)

// brokenOff says what has become of the claim after a person stopped waiting for it.
func (r *restoring) brokenOff(ctx context.Context) error {
	subject, see := "persistentvolumeclaim/"+r.claim, "skein volume describe "+textutil.ShellQuote(r.claim)
	kept := subject + " keeps the data that it had"
	if r.had == "" {
		kept = subject + " has got no data"
	}
	if !r.sent {
		return &clierr.Failure{Message: "the restore was broken off before all data was sent: " + kept, Code: clierr.ExitCanceled}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookPatience)
	defer cancel()
	for end := time.Now().Add(settles); ; {
		now, err := r.volume(ctx)
		switch {
		case err != nil:
			return &clierr.Failure{
				Message: "no longer waiting for the restore: " + subject + " has the data of the backup already, or keeps what it had",
				Hint:    see + " names its volume, which was " + textutil.OrNone(r.had) + " before", Code: clierr.ExitCanceled,
			}
		case now != r.had:
			return &clierr.Failure{Message: "no longer waiting: " + subject + " has the data of the backup; the restart of Pods that use it goes on", Hint: see, Code: clierr.ExitCanceled}
		case time.Now().After(end):
			return &clierr.Failure{Message: "the restore was broken off: " + kept, Hint: see, Code: clierr.ExitCanceled}
		}
		client.Sleep(ctx, cmdutil.InitialBackoff)
	}
}
