package run

import (
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/cmd/exec"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// attaches reports whether run creates a single Pod and attaches to it.
func attaches(c *cli.Context) bool { return c.Bool("stdin") || c.Bool("tty") || c.Bool("rm") }

// runAttached runs a single Pod, attaches to it and returns its exit code.
func runAttached(s *cmdutil.Session, c *cli.Context) error {
	if c.Int("replicas") != 1 || c.Bool("no-wait") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "-i, -t and --rm run one Pod and wait for it, so they cannot be used with --replicas or --no-wait")
	}
	name := c.Args().First()
	volumes, err := runVolumes(c)
	if err != nil {
		return err
	}
	tty := useTTY(s, c)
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

// podManifest builds a standalone Pod from the run flags.
func podManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume, restart string, tty bool) ([]byte, error) {
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	meta, err := runMeta(c)
	if err != nil {
		return nil, err
	}

	mounted := spec.Mount(&main, volumes)
	main.Stdin = c.Bool("stdin")
	main.StdinOnce = main.Stdin
	main.TTY = tty
	return spec.Marshal(&corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: meta,
		Spec:       corev1.PodSpec{RestartPolicy: corev1.RestartPolicy(restart), Containers: []corev1.Container{main}, Volumes: mounted},
	})
}

// useTTY reports whether the Pod gets a terminal.
func useTTY(s *cmdutil.Session, c *cli.Context) bool {
	if c.Bool("tty") && c.Bool("stdin") && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is not a terminal; continuing without a TTY")
		return false
	}
	return c.Bool("tty")
}

// runPod creates a Pod, attaches to it and returns its exit code.
func runPod(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string, document []byte, tty bool) error {
	resp, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	if err != nil {
		return err
	}
	s.Warn(resp.GetWarnings())
	if c.Bool("dry-run") {
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "pod", Namespace: cluster.Namespace, Name: name}
	if c.Bool("rm") {
		defer job.Remove(c.Context, s, cluster, ref)
	}
	return attachWhenRunning(s, c, cluster, resp.GetApplied(), &skeinv1.AttachStart{Pod: ref, Stdin: c.Bool("stdin"), Replay: true, Remove: c.Bool("rm")}, tty)
}

// attachWhenRunning waits for a Pod to start and attaches to it. It attaches even if the wait
// fails, because the Pod may have run and exited. If attaching also fails, it returns the error of
// the wait, which explains why the Pod did not start.
func attachWhenRunning(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, applied []*skeinv1.Applied, start *skeinv1.AttachStart, tty bool) error {
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	waitErr := wait.All(c.Context, applied, false)
	if c.Context.Err() != nil {
		return waitErr
	}
	err = exec.Attach(c.Context, s, cluster, start, tty)
	var exitStatus clierr.ExitStatus
	if waitErr != nil && err != nil && !errors.As(err, &exitStatus) {
		return waitErr
	}
	return err
}
