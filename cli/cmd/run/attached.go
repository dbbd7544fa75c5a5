package run

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/cmd/exec"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// attaches says whether run is to make one Pod and join it.
func attaches(c *cli.Context) bool { return c.Bool("stdin") || c.Bool("tty") || c.Bool("rm") }

// runAttached runs one Pod, joins it, and ends with its exit code.
func runAttached(s *cmdutil.Session, c *cli.Context) error {
	if c.Int("replicas") != 1 || c.Bool("no-wait") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "-i, -t and --rm run one Pod and wait for its end")
	}
	name := c.Args().First()
	volumes, err := volumesOfRun(c)
	if err != nil {
		return err
	}
	tty := ttyOfRun(s, c)
	document, err := podManifest(s, c, volumes, "Never", tty)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" {
		return printWithClaims(s, c, volumes, document, format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if document, err = withClaims(s, c, cluster, volumes, document); err != nil {
		return err
	}
	return runPod(s, c, cluster, name, document, tty)
}

// podManifest describes one Pod that nothing makes again, by the flags of run.
func podManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume, restart string, tty bool) ([]byte, error) { //nolint:revive // as in the manifest
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	labels, err := labelsOfRun(c)
	if err != nil {
		return nil, err
	}
	mounted := main.Mount(volumes)
	document, err := json.Marshal(spec.Pod{
		APIVersion: "v1", Kind: "Pod", Metadata: spec.Meta{Name: c.Args().First(), Namespace: c.String("namespace"), Labels: labels},
		Spec: spec.OneOffPodSpec{RestartPolicy: restart, Volumes: mounted, Containers: []spec.InteractiveContainer{{
			Container: main, Stdin: c.Bool("stdin"), StdinOnce: c.Bool("stdin"), TTY: tty,
		}}},
	})
	if err != nil {
		return nil, fmt.Errorf("encode the pod: %w", err)
	}
	return document, nil
}

// ttyOfRun tells whether the Pod gets a terminal.
func ttyOfRun(s *cmdutil.Session, c *cli.Context) bool {
	if c.Bool("tty") && c.Bool("stdin") && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is no terminal; going on without one")
		return false
	}
	return c.Bool("tty")
}

// runPod makes a Pod, joins it, and ends with its exit code.
func runPod(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string, document []byte, tty bool) error { //nolint:revive // as in the manifest
	answer, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	if err != nil {
		return err
	}
	s.Warn(answer.GetWarnings())
	if c.Bool("dry-run") {
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "pod", Namespace: cluster.Namespace, Name: name}
	if c.Bool("rm") {
		defer job.Remove(c.Context, s, cluster, ref)
	}
	return joinPod(s, c, cluster, answer.GetApplied(), &skeinv1.AttachStart{Pod: ref, Stdin: c.Bool("stdin"), Replay: true, Remove: c.Bool("rm")}, tty)
}

// joinPod waits until a Pod runs and joins it. One that has ended by then tells
// the same, but for why it could not begin.
func joinPod(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, applied []*skeinv1.Applied, start *skeinv1.AttachStart, tty bool) error {
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	waited := wait.All(c.Context, applied, false)
	if c.Context.Err() != nil {
		return waited
	}
	err = exec.Attach(c.Context, s, cluster, start, tty)
	var ended clierr.ExitStatus
	if waited != nil && err != nil && !errors.As(err, &ended) {
		return waited
	}
	return err
}
