package volumedamage

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/storage/damage"
)

// isPasteable reports whether a path survives being printed and pasted. The CLI adds flags to any text
// that looks like one of its commands.
func isPasteable(name string) bool {
	isChanged := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	return !strings.ContainsFunc(name, isChanged) && !strings.Contains(name, "skein ")
}

var plainWord = regexp.MustCompile(`^[\w/.,:=+@%-]+$`)

// command joins words for a POSIX shell. Containers choose the names of the files.
func command(words ...string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if !plainWord.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// localName returns the name of a file's intact version on the user's computer. It is different for each
// file, and valid on every system.
func (s *situation) localName(f damage.File) string {
	sum := sha256.Sum256([]byte(s.claim.Namespace + "/" + s.claim.Name + "/" + f.Path))
	return fmt.Sprintf("./intact-%x", sum[:4])
}

// restoreCommand returns "skein backup restore" for the claim's namespace, with further flags. If the user
// must complete the command, placeholders continues a sentence with that instruction.
func (s *situation) restoreCommand(flags ...string) (restore, placeholders string) {
	location := s.backups.ClusterLocation
	switch {
	case location.Destination == "":
		placeholders = ", fill in the backups' SOURCE and the FILE with their passphrase"
	case location.PassphraseFile == "":
		placeholders = ", fill in the FILE with the passphrase (or use --identity-file)"
	}

	words := []string{
		"skein", "backup", "restore", cmp.Or(location.Destination, "SOURCE"),
		"--passphrase-file", cmp.Or(location.PassphraseFile, "FILE"), "-n", s.claim.Namespace,
	}
	return command(append(words, flags...)...), placeholders
}

// replaceCommands returns the commands that replace a file with its local version, or "" if no running
// container can write it. The snapshot keeps what is written to the file before they run.
func (s *situation) replaceCommands(f damage.File) string {
	pod, container, target := s.findWriter(f.Path)
	if pod == "" {
		return ""
	}

	namespace := s.claim.Namespace
	commands := []string{
		command("skein", "volume", "snapshot", s.claim.Name, "-n", namespace),
		command("skein", "cp", s.localName(f), pod+":"+target, "-c", container, "-n", namespace),
	}
	if f.UID != 0 { // the copy belongs to the container's user, which is often root
		owner := fmt.Sprintf("%d:%d", f.UID, f.GID)
		commands = append(commands, command("skein", "exec", pod, "-c", container, "-n", namespace, "--", "chown", owner, target))
	}
	return strings.Join(commands, " && ")
}

// findWriter returns a running container that can replace a file of the claim, and the file's path in it.
func (s *situation) findWriter(file string) (pod, container, target string) {
	for _, p := range s.pods {
		for _, c := range p.Spec.Containers {
			if !isRunning(p, c.Name) {
				continue
			}

			for _, mount := range c.VolumeMounts {
				if target, ok := s.pathIn(p, mount, file); ok {
					return p.Name, c.Name, target
				}
			}
		}
	}
	return "", "", ""
}

func isRunning(pod *corev1.Pod, container string) bool {
	running := func(s corev1.ContainerStatus) bool { return s.Name == container && s.State.Running != nil }
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.ContainerStatuses, running)
}

// pathIn returns the path at which a mount lets its container replace a file of the claim. A file that is
// mounted by itself cannot be replaced.
func (s *situation) pathIn(pod *corev1.Pod, mount corev1.VolumeMount, file string) (target string, ok bool) {
	isClaim := func(v corev1.Volume) bool {
		source := v.PersistentVolumeClaim
		return v.Name == mount.Name && source != nil && source.ClaimName == s.claim.Name && !source.ReadOnly
	}
	if mount.ReadOnly || mount.SubPathExpr != "" || !slices.ContainsFunc(pod.Spec.Volumes, isClaim) {
		return "", false
	}

	mounted := strings.TrimSuffix(path.Clean("/"+mount.SubPath), "/") + "/"
	rest, ok := strings.CutPrefix("/"+file, mounted)
	return path.Join("/", mount.MountPath, rest), ok
}
