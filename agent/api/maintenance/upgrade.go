package maintenance

import (
	"cmp"
	"context"
	"regexp"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/protocol/buildversion"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	maxPackageSize = 1 << 30
	maxNameLength  = 255
)

var checksumPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

func checkPackage(p *skeinv1.PackageInfo) error {
	switch {
	case !checksumPattern.MatchString(p.GetSha256()):
		return backend.BadRequest("a package's checksum must have 64 hexadecimal digits")
	case p.GetSize() <= 0 || p.GetSize() > maxPackageSize:
		return backend.BadRequest("a package must have between 1 byte and 1 GiB")
	case p.GetVersion() == "" || len(p.GetVersion()) > maxNameLength || len(p.GetName()) > maxNameLength:
		return backend.BadRequest("a package must have a version, and its version and name at most %d characters", maxNameLength)
	}
	return nil
}

// UploadPackage stores a package on this node.
func (s *Server) UploadPackage(_ context.Context, stream skeinv1connect.MaintenanceServiceUploadPackageServerStream) (*skeinv1.UploadPackageResponse, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, err
	}
	p := first.GetPackage()
	if err := cmp.Or(s.requireLeader(), checkPackage(p)); err != nil {
		return nil, err
	}
	content := &backend.Chunks[*skeinv1.UploadPackageRequest]{Stream: stream, Pending: first.GetChunk()}
	if err := s.Host.StorePackage(p.GetSha256(), p.GetSize(), content); err != nil {
		return nil, refusal("", "node %s cannot store %s: %v", s.Cfg.Name, p.GetName(), err)
	}
	return &skeinv1.UploadPackageResponse{}, nil
}

// StartUpgrade starts an upgrade. The response has no operation if all nodes are up to date.
func (s *Server) StartUpgrade(ctx context.Context, req *skeinv1.StartUpgradeRequest) (*skeinv1.OperationResponse, error) {
	timeout, timeoutErr := duration("the timeout", req.GetTimeoutSeconds())
	settle, settleErr := duration("the settle time", req.GetSettleSeconds())
	if err := cmp.Or(timeoutErr, settleErr); err != nil {
		return nil, err
	}
	if len(req.GetPackages()) == 0 {
		return nil, backend.BadRequest("specify at least one package")
	}
	version := req.GetPackages()[0].GetVersion()
	for _, p := range req.GetPackages() {
		if err := checkPackage(p); err != nil {
			return nil, err
		}
		if p.GetVersion() != version {
			return nil, backend.BadRequest("the packages have different versions")
		}
	}
	spec := cluster.OperationSpec{ID: req.GetId(), Type: cluster.OperationUpgrade, Timeout: timeout, Settle: settle}
	return s.start(ctx, &spec, store.Options{DryRun: req.GetDryRun()}, func(p *plan) error {
		p.op = maintenance.NewOperation(spec, p.Names(), p.Observation)
		p.op.Status.Version = version
		for i := range p.op.Status.Nodes {
			if err := p.planNode(&p.op.Status.Nodes[i], req); err != nil {
				return err
			}
		}
		if len(p.op.Spec.Packages) == 0 && !p.last.Reversible() {
			p.op = nil
		} else if p.Voters == 1 {
			p.warn("only node %s votes, so the API is unavailable for a few seconds while its agent restarts; containers keep running", p.Leader)
		}
		return nil
	})
}

// planNode selects a node's package, and checks all that is known without the package's content.
func (p *plan) planNode(n *cluster.NodeProgress, req *skeinv1.StartUpgradeRequest) error {
	report := p.Nodes[n.Name].Report
	version := p.op.Status.Version
	n.From = report.GetVersion()
	if p.last.Reversible() { // an abort also undoes the upgrade that has stopped
		for _, before := range p.last.Status.Nodes {
			if before.Name == n.Name && before.Changed && before.From != n.From {
				n.From = before.From
				n.Changed = true
			}
		}
	}
	if report.GetVersion() == version {
		n.State = cluster.NodeDone
		return nil
	}
	if order, known := buildversion.Compare(version, report.GetVersion()); known && order < 0 {
		hint := "to downgrade, install the old version on each node by hand"
		if p.last.Reversible() {
			hint = p.last.Advice()
		}
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, hint,
			"%s is older than %s, which node %s runs; nothing was changed", version, report.GetVersion(), n.Name)
	}
	if report.GetUpgradeRefusal() != "" {
		return refusal(`upgrade that node by hand or with "skein cluster up", and run the command again`, "node %s cannot be upgraded: %s", n.Name, report.GetUpgradeRefusal())
	}
	i := slices.IndexFunc(req.GetPackages(), func(file *skeinv1.PackageInfo) bool {
		return file.GetArch() == report.GetArch() && file.GetType() == report.GetPackageType()
	})
	if i < 0 {
		kind := map[string]string{"deb": "the .deb package", "archive": "the .tar.gz archive"}[report.GetPackageType()]
		return refusal("pass --package with a directory that has the files for all nodes", "node %s needs %s for %s", n.Name, kind, report.GetArch())
	}
	file := req.GetPackages()[i]
	if lacking := 2*file.GetSize() - report.GetSpareBytes(); lacking > 0 {
		return refusal(`free some space, for example with "skein image prune"`, "node %s needs %s more disk space for the upgrade", n.Name, bytesize.BinaryWithUnit(lacking))
	}
	if !req.GetDryRun() && !slices.ContainsFunc(p.Names(), func(name string) bool { return slices.Contains(p.Nodes[name].Report.GetPackages(), file.GetSha256()) }) {
		return refusal("run the command again", "no node has the package %s", file.GetName())
	}
	n.Package = file.GetSha256()
	if stored := (cluster.Package{Name: file.GetName(), SHA256: file.GetSha256(), Size: file.GetSize()}); !slices.Contains(p.op.Spec.Packages, stored) {
		p.op.Spec.Packages = append(p.op.Spec.Packages, stored)
	}
	return nil
}
