package storage

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A MirrorCopy is a node's report on its copy of a mirrored volume.
type MirrorCopy struct {
	mirrorstate.Status
	Volume string // volume ID
	Image  string
	// OldProcess is the version of the mirror process that runs the copy, if it is not the agent's.
	OldProcess string
	// Exhausted is true if the primary's file system refuses to grow, because its disks have no room.
	Exhausted bool
	// Released is the NodeMirror.Release that the primary has carried out.
	Released   time.Time
	Conversion ConversionProgress
	Growth     MirrorGrowth
	Slowdown   MirrorSlowdown
	Results    CheckResults
	// Cut and Revert are the primary's latest outcomes in its current epoch. A revert that has
	// failed is also reported in later epochs.
	Cut    Outcome
	Revert Outcome
}

// A MirrorSlowdown describes how long a primary's writes have waited during the last minute. It is
// zero unless they waited most of the time.
type MirrorSlowdown struct {
	// Node has the mirror that they waited for. If it is empty, the other fields describe whole
	// flushes, which also wait for the primary's disk.
	Node           string
	Percent        int32 // of the time
	PerFlush       time.Duration
	BytesPerSecond int64
}

// Message converts the report for the API.
func (c MirrorCopy) Message() *skeinv1.MirrorCopy {
	out := &skeinv1.MirrorCopy{
		Volume: c.Volume, Image: c.Image, Record: MirrorRecordMessage(c.Record), Blank: c.Blank, Partial: c.Partial,
		Failed: c.Failed, Problem: c.Problem, Epoch: c.Epoch, Flushes: c.Flushes, FlushTimeNs: int64(c.FlushTime),
		Restored: c.Restored,
	}
	if !c.Released.IsZero() {
		out.ReleasedMoveNs = c.Released.UnixNano()
	}
	if p := c.Conversion; !p.Since.IsZero() {
		out.Conversion = &skeinv1.ConversionProgress{SinceNs: p.Since.UnixNano(), Percent: p.Percent, Ready: p.Ready, Done: p.Done, Problem: p.Problem, Full: p.Full}
	}
	if g := c.Growth; g != (MirrorGrowth{}) {
		out.Growth = &skeinv1.MirrorGrowth{FileSystemSize: g.FileSystemSize, Problem: g.Problem, AtNextMount: g.AtNextMount}
	}
	if s := c.Slowdown; s != (MirrorSlowdown{}) {
		out.Slowdown = &skeinv1.MirrorSlowdown{Node: s.Node, Percent: s.Percent, PerFlushNs: int64(s.PerFlush), BytesPerSecond: s.BytesPerSecond}
	}
	out.OldProcess = c.OldProcess
	out.Exhausted = c.Exhausted
	out.Snapshots = snapshotsMessage(c.Snapshots)
	out.ResyncPaused = c.ResyncPaused
	out.Transferring = c.Transferring
	out.TransferProblem = c.TransferProblem
	out.Full = c.Full
	out.Checks = c.Results.message()
	out.Cut = c.Cut.message()
	out.Revert = c.Revert.message()
	for _, m := range c.Mirrors {
		out.Mirrors = append(out.Mirrors, &skeinv1.MirrorProgress{
			Node: m.Node, Remaining: m.Remaining, Total: m.Total, Sent: m.Sent, Repaired: m.Repaired, Problem: m.Problem,
			DifferingFiles: m.Differences.Files, Unrepaired: m.Differences.Unrepaired, RepairProblem: m.Differences.Problem,
		})
	}
	return out
}

// MirrorCopyOf is the inverse of [MirrorCopy.Message].
func MirrorCopyOf(c *skeinv1.MirrorCopy) MirrorCopy {
	out := MirrorCopy{Volume: c.GetVolume(), Image: c.GetImage(), Status: mirrorstate.Status{
		Record: MirrorRecordOf(c.GetRecord()), Blank: c.GetBlank(), Partial: c.GetPartial(), Failed: c.GetFailed(),
		Problem: c.GetProblem(), Epoch: c.GetEpoch(), Flushes: c.GetFlushes(), FlushTime: time.Duration(c.GetFlushTimeNs()),
		Restored: c.GetRestored(),
	}}
	if ns := c.GetReleasedMoveNs(); ns != 0 {
		out.Released = time.Unix(0, ns)
	}
	if p := c.GetConversion(); p != nil {
		out.Conversion = ConversionProgress{
			Since: time.Unix(0, p.GetSinceNs()).UTC(), Percent: p.GetPercent(), Ready: p.GetReady(), Done: p.GetDone(), Problem: p.GetProblem(), Full: p.GetFull(),
		}
	}
	if g := c.GetGrowth(); g != nil {
		out.Growth = MirrorGrowth{FileSystemSize: g.GetFileSystemSize(), Problem: g.GetProblem(), AtNextMount: g.GetAtNextMount()}
	}
	if s := c.GetSlowdown(); s != nil {
		out.Slowdown = MirrorSlowdown{Node: s.GetNode(), Percent: s.GetPercent(), PerFlush: time.Duration(s.GetPerFlushNs()), BytesPerSecond: s.GetBytesPerSecond()}
	}
	out.OldProcess = c.GetOldProcess()
	out.Exhausted = c.GetExhausted()
	out.Snapshots = snapshotsOf(c.GetSnapshots())
	out.ResyncPaused = c.GetResyncPaused()
	out.Transferring = c.GetTransferring()
	out.TransferProblem = c.GetTransferProblem()
	out.Full = c.GetFull()
	out.Results = checkResultsOf(c.GetChecks())
	out.Cut = outcomeOf(c.GetCut())
	out.Revert = outcomeOf(c.GetRevert())
	for _, m := range c.GetMirrors() {
		out.Mirrors = append(out.Mirrors, mirrorstate.Mirror{
			Node: m.GetNode(), Remaining: m.GetRemaining(), Total: m.GetTotal(), Sent: m.GetSent(), Repaired: m.GetRepaired(), Problem: m.GetProblem(),
			Differences: mirrorstate.Differences{Files: m.GetDifferingFiles(), Unrepaired: m.GetUnrepaired(), Problem: m.GetRepairProblem()},
		})
	}
	return out
}

// MirrorRecordMessage converts a record for the API.
func MirrorRecordMessage(r mirrorstate.Record) *skeinv1.MirrorRecord {
	out := &skeinv1.MirrorRecord{
		Generation: r.Generation, Revision: r.Revision, Epoch: r.Epoch, Primary: r.Primary, Size: r.Size,
		Formatted: r.Formatted, Term: r.Term, Lost: r.Lost, Released: r.Released, Thin: r.Thin,
	}
	for _, m := range r.Members {
		out.Members = append(out.Members, &skeinv1.MirrorMember{
			Image: m.Image, Node: m.Node, InSync: m.InSync, StartedEpoch: m.Started.Epoch, StartedId: m.Started.ID,
		})
	}
	return out
}

// MirrorRecordOf is the inverse of MirrorRecordMessage.
func MirrorRecordOf(r *skeinv1.MirrorRecord) mirrorstate.Record {
	out := mirrorstate.Record{
		Generation: r.GetGeneration(), Revision: r.GetRevision(), Epoch: r.GetEpoch(), Primary: r.GetPrimary(), Size: r.GetSize(),
		Formatted: r.GetFormatted(), Term: r.GetTerm(), Lost: r.GetLost(), Released: r.GetReleased(), Thin: r.GetThin(),
	}
	for _, m := range r.GetMembers() {
		started := mirrorstate.Start{Epoch: m.GetStartedEpoch(), ID: m.GetStartedId()}
		out.Members = append(out.Members, mirrorstate.Member{Image: m.GetImage(), Node: m.GetNode(), InSync: m.GetInSync(), Started: started})
	}
	return out
}

// MirrorProposalMessage converts a proposal for the API.
func MirrorProposalMessage(volume string, p mirrorstate.Proposal) *skeinv1.ProposeMirrorRequest {
	return &skeinv1.ProposeMirrorRequest{
		Volume: volume, Generation: p.Generation, Revision: p.Revision, Term: p.Term, InSync: p.InSync, Formatted: p.Formatted,
		StartId: p.StartID,
	}
}

// MirrorProposalOf is the inverse of MirrorProposalMessage.
func MirrorProposalOf(p *skeinv1.ProposeMirrorRequest) mirrorstate.Proposal {
	return mirrorstate.Proposal{
		Generation: p.GetGeneration(), Revision: p.GetRevision(), Term: p.GetTerm(), InSync: p.GetInSync(), Formatted: p.GetFormatted(),
		StartID: p.GetStartId(),
	}
}
