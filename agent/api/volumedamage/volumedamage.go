// Package volumedamage explains the damaged data of a mirrored volume that no other copy can repair, and
// builds the commands that restore it. "skein status" and "skein volume describe" print the result.
package volumedamage

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A situation has the facts from which the advice follows.
type situation struct {
	claim   state.Key
	report  damage.Report
	backups backup.Status
	pods    []*corev1.Pod // that use the claim

	mayRead bool // the caller may see the names of files
	admin   bool // the caller may see where the cluster backups are
}

// Advise describes what the damaged blocks of a volume's primary affect, as far as the caller may know.
// m describes the volume, which must have a claim.
func Advise(ctx context.Context, s *backend.Server, v *corev1.PersistentVolume, m *backend.Mirror) []*skeinv1.DamageAdvice {
	report := m.PrimaryResults().Affected
	if !report.AffectsData() && !report.Unused {
		return nil
	}

	claim := backend.ClaimOf(v)
	pods, _ := s.Pods(claim.Namespace, "", nil) // "skein get pods" reports a decoding error
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return !slices.Contains(core.Claims(p), claim.Name) })

	facts := situation{
		claim:   claim,
		report:  report,
		backups: s.VolumeState(v).Backup,
		pods:    pods,
		mayRead: s.Allowed(ctx, authz.Action("get", "", "persistentvolumeclaims/data").In(claim.Namespace, claim.Name)),
		admin:   s.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceBackupSchedules)),
	}
	return facts.advise()
}

// advise returns the advice on the whole claim, unless each file can be replaced, and then that on each file.
func (s *situation) advise() (advice []*skeinv1.DamageAdvice) {
	if !s.report.AffectsData() {
		return []*skeinv1.DamageAdvice{{Text: "the damaged blocks are unused"}}
	}

	isIrreplaceable := func(f damage.File) bool { return !s.canReplace(f) }
	if !s.hasOnlyFiles() || slices.ContainsFunc(s.report.Files, isIrreplaceable) {
		advice = append(advice, s.adviseOnClaim())
	}
	if !s.mayRead {
		return advice
	}
	for _, f := range s.report.Files {
		advice = append(advice, s.adviseOnFile(f))
	}
	return advice
}

func (s *situation) hasOnlyFiles() bool { return !s.report.Metadata && !s.report.Unnamed }

// canExtract reports whether the advice can have a command that copies a file from a cluster backup.
func (s *situation) canExtract(f damage.File) bool {
	return s.backups.ClusterID != "" && s.admin && s.mayRead && isPasteable(f.Path)
}

// isUnchanged reports whether a file has not changed since the last backup without damaged data. Only then
// does that version lose nothing, and match the other files, such as those of a database.
func (s *situation) isUnchanged(f damage.File) bool {
	return f.Changed != 0 && time.Unix(f.Changed, 0).Before(s.backups.ClusterLocation.Started)
}

// canReplace reports whether the advice has commands that replace a file in the volume.
func (s *situation) canReplace(f damage.File) bool {
	return s.canExtract(f) && s.isUnchanged(f) && s.replaceCommands(f) != ""
}

func (s *situation) adviseOnClaim() *skeinv1.DamageAdvice {
	text := "the volume has " + s.report.Summary() + "; "

	intact := s.backups.LastIntact()
	location := s.backups.ClusterLocation
	hasNewerClusterBackup := s.admin && location.Started.After(backupTime(intact))

	switch {
	case intact != "" && !hasNewerClusterBackup:
		text += "to return its consistency group to the last volume backup without known damage, and set the present data aside"
		command := fmt.Sprintf("skein volume restore %s -n %s --from %s --replace", s.claim.Name, s.claim.Namespace, intact)
		return &skeinv1.DamageAdvice{Text: text, Command: command}
	case s.admin && location.ID != "":
		text += "to return all objects and volumes of the namespace to the last backup without known damage, and set their newer data aside"
		command, placeholders := s.restoreCommand("--from", location.ID, "--replace")
		return &skeinv1.DamageAdvice{Text: text + placeholders, Command: command}
	case s.backups.ClusterID != "":
		command := fmt.Sprintf("skein volume backups %s -n %s", s.claim.Name, s.claim.Namespace)
		return &skeinv1.DamageAdvice{Text: text + "to list the backups of the claim", Command: command}
	}

	text += `the cluster stores no backup from before the damage; if you have saved one to a file, use it with "skein volume restore"; otherwise, `
	if s.hasOnlyFiles() {
		return &skeinv1.DamageAdvice{Text: text + "replace or delete what is damaged"}
	}
	return &skeinv1.DamageAdvice{Text: text + "copy the readable files to a new claim"}
}

// backupTime returns the time in the ID of a volume backup, or zero.
func backupTime(id string) time.Time {
	at, _ := clusterbackup.TimeOf(id) // both kinds of IDs start with the same layout
	return at
}

func (s *situation) adviseOnFile(f damage.File) *skeinv1.DamageAdvice {
	text := fmt.Sprintf("the file %q is damaged", f.Path)
	if !s.canExtract(f) {
		return &skeinv1.DamageAdvice{Text: text}
	}

	extract, placeholders := s.restoreCommand("--path", s.claim.Name+":"+f.Path, "--to", s.localName(f))
	switch {
	case s.canReplace(f):
		text += ", and has not changed since it was backed up; to take a snapshot, and replace the file with its intact version"
		return &skeinv1.DamageAdvice{Text: text + placeholders, Command: extract + " && " + s.replaceCommands(f)}
	case s.isUnchanged(f):
		text += "; no running container can replace it, but to copy its intact version to this computer"
	default:
		text += ", and may have changed since its last intact backup; that version would corrupt a database, but to copy it to this computer"
	}
	return &skeinv1.DamageAdvice{Text: text + placeholders, Command: extract}
}
