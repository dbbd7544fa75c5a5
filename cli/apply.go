package cli

import (
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) applyCommand() *cli.Command {
	return &cli.Command{
		Name:      "apply",
		Category:  groupChange,
		Usage:     "create or update objects from manifests, and wait until they have converged",
		ArgsUsage: "-f FILE|DIR|URL|-",
		UsageText: `skein apply -f web.yaml               one file, any number of documents
skein apply -f https://example.com/web.yaml      this machine fetches it
skein apply -f manifests/ -f db.yaml  a folder (*.yaml, *.yml, *.json) and a file, all or nothing
cat web.yaml | skein apply -f -       what comes on standard input
skein apply -f compose.yaml           a Compose file; "skein convert" shows what it becomes
skein apply -f compose.yaml --node nas           whose folders, like /srv/media, are on the node nas
skein apply -f compose.yaml --pull    and update the services whose tag has moved
skein apply -f compose.yaml --build   and build its images first
skein apply -f web.yaml --dry-run     check it, change nothing; "skein diff" shows what would change
skein apply -f manifests/ --prune -l app=shop    and delete what they no longer name`,
		Description: "Manifests are Kubernetes YAML or JSON. An unsupported field is refused with its path and line, and nothing is changed. The same applies to a value that somebody has set by another verb, such as \"skein scale\", and that the manifest would overwrite, unless --force is given. The output of \"skein get -o yaml\" can be edited and applied; its resourceVersion is checked only with --if-unchanged. The command also waits for Deployments that read a changed ConfigMap or Secret.",
		Flags: append(append(append(append(manifestFlags(), projectFlags()...), nodeFlag(), pullFlag(), buildFlag(), builderFlag(),
			&cli.StringSliceFlag{Name: "scale", Usage: "of a Compose file: `SERVICE=N` replicas, whatever the file says; may be repeated"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check all and fill in defaults, change nothing"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print the objects alone, with --dry-run as they would be: `FORMAT` name, yaml or json"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite what others have set since by other verbs"},
			&cli.BoolFlag{Name: "allow", Usage: "have the namespaces allow what the Pods ask of their machines: hostPath, privileged, capabilities"},
			unsupportedFlag(),
			&cli.BoolFlag{Name: "create-only", Usage: "refuse objects that exist; \"skein create -f FILE\" is the same"},
			&cli.BoolFlag{Name: "if-unchanged", Usage: "refuse objects that are not of the resourceVersion and uid that the manifest names"},
		), pruneFlags()...), waitFlags()...),
		Action: s.apply,
	}
}

// unsupportedFlag is of verbs that read manifests written for other clusters.
func unsupportedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "allow-unsupported", Usage: "leave out what is not supported, with a warning, where nothing else depends on it"}
}

func (s *session) apply(c *cli.Context) error {
	request, manifest, cluster, err := s.applyRequest(c, c.Bool("dry-run"))
	if err != nil {
		return err
	}
	request.DryRun, request.Force, request.IfUnchanged = c.Bool("dry-run"), c.Bool("force"), c.Bool("if-unchanged")
	request.Allow = c.Bool("allow")
	if err := manifest.checkScale(c.StringSlice("scale")); err != nil {
		return err
	}
	if request.CreateOnly = c.Bool("create-only"); request.GetCreateOnly() && (manifest.project != nil || request.GetPruneSelector() != "") {
		return usageError("skein apply -f FILE", "a Compose file, and manifests with --prune, are applied and not only created")
	}
	if output := c.String("output"); output != "" {
		if formats[output] == skeinv1.Format_FORMAT_UNSPECIFIED || output == "wide" {
			return usageError("", "there is no output format %q here: want yaml, json or name", output)
		}
		if request.GetDryRun() {
			request.Format = formats[output]
		}
	}
	if manifest.project != nil {
		err = s.applyProject(c, cluster, manifest, request)
	} else {
		err = s.applyManifest(c, cluster, manifest, request)
	}
	var answer *connect.Error
	if request.GetIfUnchanged() && errors.As(err, &answer) && answer.Code() == connect.CodeAborted {
		f := *explain(err)
		f.hint = "print it anew with \"skein get -o yaml\" and change that, or leave --if-unchanged out"
		return &f
	}
	return err
}

// applyManifest sends a manifest, tells what it did and waits.
func (s *session) applyManifest(c *cli.Context, cluster *cluster, manifest *manifest, request *skeinv1.ApplyRequest) error {
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	response, err := cluster.Apply(c.Context, request)
	if err != nil {
		return manifest.locate(err)
	}
	s.warnOnce(manifest, response.GetWarnings())
	if len(response.GetDocument()) > 0 {
		_, err := s.stdout.Write(response.GetDocument())
		return err
	}
	if len(response.GetApplied()) == 0 && len(response.GetWarnings()) > 0 && c.String("output") == "" {
		fmt.Fprintln(s.stdout, "nothing to do")
	}
	note := ""
	if request.GetDryRun() {
		note = " (dry run)"
	}
	var there, gone []*skeinv1.Applied
	for _, applied := range response.GetApplied() {
		if applied.GetAction() == "pruned" {
			gone = append(gone, applied)
		} else if !manifest.excused[shown(applied.GetObject())] {
			there = append(there, applied)
		}
		if manifest.told[shown(applied.GetObject())] && applied.GetAction() == "unchanged" {
			continue
		}
		if applied.GetAction() != "pruned" || c.String("output") == "" {
			s.did(c, applied.GetObject(), applied.GetAction()+note)
		}
	}
	if request.GetPruneSelector() != "" && !response.GetHeeded() {
		fmt.Fprintln(s.stderr, "warning: the leader has an older build, which prunes nothing")
	}
	if request.GetDryRun() {
		for _, text := range response.GetNotes() {
			if !c.Bool("quiet") {
				fmt.Fprintf(s.stderr, "note: %s\n", clean(text))
			}
		}
		return nil
	}
	return joinFailures([]error{s.printChanged(c, cluster), wait.all(c.Context, there, false), wait.all(c.Context, gone, true)})
}

// warn tells what the server says beside its answer.
func (s *session) warn(warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(s.stderr, "warning: %s\n", clean(s.here(text)))
	}
}

// warnOnce tells what the server says of a manifest, but for what was told of another part of the
// same project.
func (s *session) warnOnce(m *manifest, warnings []string) {
	for _, text := range m.locatedAll(warnings) {
		if m.told[text] {
			continue
		}
		if m.told != nil {
			m.told[text] = true
		}
		s.warn([]string{text})
	}
}
