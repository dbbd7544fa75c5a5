package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func upgradeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "upgrade", Usage: "upgrade skein on all nodes, one at a time",
		UsageText: `skein cluster upgrade --package ./release  a directory of packages
skein cluster upgrade --package skein_0.4.1_amd64.deb --yes
skein cluster upgrade --package ./release --signed-by release.pub
skein cluster upgrade --status             follow a running upgrade
skein cluster upgrade --abort              return to the old version
skein cluster upgrade --replace-mirror-processes`,
		Description: "No container restarts. The leader carries on if you disconnect. A node that does not become ready returns to its old version, " +
			"and the upgrade stops. The processes that serve mirrored volumes keep their old version until you replace them, " +
			"which restarts the Pods that use those volumes. Requires the admin role.",
		Flags: slices.Concat(release.Flags(), operationFlags("upgrade", "return the upgraded nodes to their old version"), []cli.Flag{
			&cli.StringFlag{Name: "settle", Value: "2m", Usage: "make the upgrade final, which ends --abort, once the cluster has been healthy for `DURATION`"},
			&cli.BoolFlag{Name: replaceFlag, Usage: "replace old mirror processes, and restart the Pods that use them; with --package, after the upgrade"},
		}),
		Action: s.Action(runUpgrade),
	}
}

func runUpgrade(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.Usage("pass the package with --package; an upgrade always covers all nodes", "unexpected argument %q", c.Args().First())
	}
	timeout, timeoutErr := secondsFlag(c, "timeout")
	settle, settleErr := secondsFlag(c, "settle")
	if err := cmp.Or(checkOperationMode(c, map[string]string{"abort": "no-wait", "status": "no-wait"}), checkReplaceFlags(c), timeoutErr, settleErr); err != nil {
		return err
	}
	api, err := s.Connect(c)
	if err != nil {
		return err
	}
	if err := api.CheckRelease(c.Context); err != nil { // before the packages are downloaded
		return err
	}

	switch {
	case c.Bool("status"):
		if err := showOperation(s, c, api, func(*skeinv1.OperationResponse) {}); err != nil {
			return err
		}
		hintOldMirrorProcesses(s, c, api)
		return nil
	case c.Bool("abort"):
		return abortOperation(s, c, api, api.AbortUpgrade)
	case c.Bool(replaceFlag) && !c.IsSet("package"):
		return replaceMirrorProcesses(s, c, api, timeout)
	}

	if err := upgrade(s, c, api, &skeinv1.StartUpgradeRequest{Id: rand.Text(), TimeoutSeconds: timeout, SettleSeconds: settle}); err != nil {
		return err
	}
	switch {
	case c.Bool("dry-run"):
	case c.Bool(replaceFlag):
		return replaceMirrorProcesses(s, c, api, timeout)
	default:
		hintOldMirrorProcesses(s, c, api)
	}
	return nil
}

// upgrade starts an upgrade if one is needed, and follows it.
func upgrade(s *cmdutil.Session, c *cli.Context, api *client.Cluster, req *skeinv1.StartUpgradeRequest) error {
	op, err := startUpgrade(s, c, api, req)
	if err != nil || op == nil {
		return err
	}
	if err := followOperation(s, c, api, op); err != nil {
		return err
	}
	if !c.Bool("no-wait") && isUnbalanced(c.Context, api) {
		fmt.Fprintln(s.Stderr, "hint: "+s.Qualify(`an upgrade moves no Pods, and they are spread unevenly; see "skein rebalance --dry-run"`))
	}
	return nil
}

// startUpgrade prints the plan, uploads the packages and starts the upgrade. It returns nil if there
// is nothing to follow.
func startUpgrade(s *cmdutil.Session, c *cli.Context, api *client.Cluster, req *skeinv1.StartUpgradeRequest) (*skeinv1.OperationInfo, error) {
	opt, err := release.OptionsFrom(c)
	if err != nil {
		return nil, err
	}
	hosts, err := askLeader(c.Context, api.ListHosts, &skeinv1.ListHostsRequest{})
	if err != nil {
		return nil, err
	}
	for _, host := range hosts.GetHosts() {
		opt.Arches = append(opt.Arches, host.GetArch())
	}
	files, err := release.Resolve(c.Context, opt)
	if err != nil {
		return nil, err
	}
	defer files.Close()
	if files.Signer != "" {
		fmt.Fprintf(s.Text(), "The packages of %s are signed by %s.\n", textutil.Sanitize(files.Version), files.Signer)
	}

	for _, f := range files.Files {
		kind := map[release.Kind]string{release.Deb: "deb", release.Archive: "archive"}[f.Kind]
		req.Packages = append(req.Packages, &skeinv1.PackageInfo{Name: filepath.Base(f.Path), Sha256: f.SHA256, Size: f.Size, Arch: f.Arch, Type: kind, Version: f.Version})
	}
	req.DryRun = true
	plan, err := askLeader(c.Context, api.StartUpgrade, req)
	if err != nil {
		return nil, err
	}
	if plan.GetOperation() == nil {
		fmt.Fprintf(s.Text(), "All nodes already run %s.\n", textutil.Sanitize(files.Version))
		return nil, nil
	}
	printUpgradePlan(s, plan)
	if c.Bool(replaceFlag) {
		fmt.Fprintln(s.Text(), "Afterwards, the mirror processes are replaced, which restarts the Pods that use mirrored volumes.")
	}
	if c.Bool("dry-run") {
		fmt.Fprintln(s.Text(), "Dry run: nothing was changed.")
		return nil, nil
	}
	if err := s.Confirm(c, "Upgrade the cluster?"); err != nil {
		return nil, err
	}
	for i, p := range req.GetPackages() {
		needed := slices.ContainsFunc(plan.GetOperation().GetNodes(), func(n *skeinv1.OperationNode) bool { return n.GetPackage() == p.GetName() })
		stored := slices.ContainsFunc(hosts.GetHosts(), func(h *skeinv1.HostReport) bool { return slices.Contains(h.GetPackages(), p.GetSha256()) })
		if !needed || stored {
			continue
		}
		upload := func(ctx context.Context, path string) (*skeinv1.UploadPackageResponse, error) {
			return uploadPackage(ctx, s, api, path, p)
		}
		if _, err := askLeader(c.Context, upload, files.Files[i].Path); err != nil {
			return nil, err
		}
		fmt.Fprintf(s.Text(), "uploaded %s (%s)\n", p.GetName(), textutil.Megabytes(p.GetSize()))
	}
	req.DryRun = false
	started, err := askLeader(c.Context, api.StartUpgrade, req)
	return started.GetOperation(), err
}

func printUpgradePlan(s *cmdutil.Session, plan *skeinv1.OperationResponse) {
	fmt.Fprintf(s.Text(), "Upgrade to %s, one node at a time. No container restarts.\n\n", textutil.Sanitize(plan.GetOperation().GetVersion()))
	table := tabwriter.NewWriter(s.Text(), 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "NODE\tFROM\tPACKAGE")
	for _, n := range plan.GetOperation().GetNodes() {
		fmt.Fprintf(table, "%s\t%s\t%s\n", textutil.Sanitize(n.GetName()), textutil.Sanitize(n.GetFromVersion()), textutil.Sanitize(cmp.Or(n.GetPackage(), "(already upgraded)")))
	}
	table.Flush()
	fmt.Fprintln(s.Text())
	s.Warn(plan.GetWarnings())
}

const packageChunkSize = 256 << 10

func uploadPackage(ctx context.Context, s *cmdutil.Session, api *client.Cluster, path string, p *skeinv1.PackageInfo) (out *skeinv1.UploadPackageResponse, err error) {
	err = api.Repeat(ctx, func(ctx context.Context) (err error) {
		out, err = sendPackage(ctx, s, api, path, p)
		return err
	})
	return out, err
}

func sendPackage(ctx context.Context, s *cmdutil.Session, api *client.Cluster, path string, p *skeinv1.PackageInfo) (*skeinv1.UploadPackageResponse, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	defer f.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := api.UploadPackage(ctx)
	if err != nil {
		return nil, err
	}
	bar := s.NewBar(p.GetName())
	defer bar.Clear()
	message := &skeinv1.UploadPackageRequest{Package: p}
	chunk := make([]byte, packageChunkSize)
	for sent := int64(0); stream.Send(message) == nil; { // CloseAndReceive returns the reason for a failure
		n, err := f.Read(chunk)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, clierr.Unreadable(err)
		}
		message = &skeinv1.UploadPackageRequest{Chunk: chunk[:n]}
		sent += int64(n)
		bar.Set(sent, p.GetSize())
	}
	return stream.CloseAndReceive()
}

// isUnbalanced reports whether a rebalance would move a Pod. It returns false if that is unknown.
func isUnbalanced(ctx context.Context, api *client.Cluster) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stream, err := api.Rebalance(ctx, &skeinv1.RebalanceRequest{DryRun: true})
	for err == nil {
		var move *skeinv1.RebalanceResponse
		move, err = stream.Receive()
		if move.GetState() == "planned" {
			return true
		}
	}
	return false
}
