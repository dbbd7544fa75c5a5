// Package volumedamage explains the damaged data of a mirrored volume that no other copy can repair, and
// builds the commands that restore it. "skein status" and "skein volume describe" print the result.
package volumedamage

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/damage"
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

// advise returns the advice on the whole claim, and then that on each file.
func (s *situation) advise() []*skeinv1.DamageAdvice {
	if !s.report.AffectsData() {
		return []*skeinv1.DamageAdvice{{Text: "the damaged blocks are unused, so no data is affected"}}
	}

	advice := []*skeinv1.DamageAdvice{s.adviseOnClaim()}
	if !s.mayRead {
		return advice
	}
	for _, f := range s.report.Files {
		advice = append(advice, s.adviseOnFile(f))
	}
	return advice
}

// restoresFiles reports whether the advice has commands for single files.
func (s *situation) restoresFiles() bool { return s.backups.ClusterID != "" && s.admin && s.mayRead }

func (s *situation) adviseOnClaim() *skeinv1.DamageAdvice {
	text := "the volume has " + s.report.Summary() + "; "
	list := fmt.Sprintf("skein volume backups %s -n %s", s.claim.Name, s.claim.Namespace)
	onlyFiles := !s.report.Metadata && !s.report.Unnamed

	switch intact := s.backups.LastIntact(); {
	case s.restoresFiles() && onlyFiles:
		text += "a database needs all its files from the same backup; to see how to restore the whole claim"
		return &skeinv1.DamageAdvice{Text: text, Command: list}
	case intact != "":
		text += "to return its consistency group to the last volume backup without known damage, and set the present data aside"
		command := fmt.Sprintf("skein volume restore %s -n %s --from %s --replace", s.claim.Name, s.claim.Namespace, intact)
		return &skeinv1.DamageAdvice{Text: text, Command: command}
	case s.backups.ClusterID != "":
		return &skeinv1.DamageAdvice{Text: text + "to see how to restore the claim from a backup", Command: list}
	case onlyFiles:
		return &skeinv1.DamageAdvice{Text: text + "no backup from before the damage is known, so replace or delete what is damaged"}
	}
	return &skeinv1.DamageAdvice{Text: text + "no backup from before the damage is known, so copy the readable files to a new claim"}
}

func (s *situation) adviseOnFile(f damage.File) *skeinv1.DamageAdvice {
	text := fmt.Sprintf("the file %q is damaged", f.Path)
	if !s.restoresFiles() || !isPasteable(f.Path) {
		return &skeinv1.DamageAdvice{Text: text}
	}

	extract, placeholders := s.extractCommand(f)
	replace := s.replaceCommands(f)
	if replace == "" {
		text += "; no running container can replace it, but to copy its last intact version to this computer"
		return &skeinv1.DamageAdvice{Text: text + placeholders, Command: extract}
	}

	text += "; to take a snapshot, and replace the file with its last intact version"
	return &skeinv1.DamageAdvice{Text: text + placeholders, Command: extract + " && " + replace}
}
