package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// command sets the container's entrypoint and arguments. It merges them with the image's as Docker
// Engine does: an entrypoint discards the image's command, and an empty command is the same as
// none.
func (p *pod) command(s types.ServiceConfig, container *corev1.Container) {
	blank := slices.Equal(s.Entrypoint, []string{""})
	if s.Entrypoint == nil || len(s.Entrypoint) > 0 && !blank {
		container.Command = literals(s.Entrypoint)
		container.Args = literals(s.Command)
		return
	}
	// The file clears the entrypoint. A Kubernetes container cannot have an empty entrypoint, so
	// use the service's command as the entrypoint.
	command := []string(s.Command)
	image := p.c.image(s)
	if len(command) == 0 && !blank && image != nil {
		command = p.c.image(s, autoupdate.Command).Command
	}
	switch {
	case len(command) > 0:
		container.Command = literals(command)
	case image == nil && !blank:
		p.c.warn(p.at(s, "entrypoint"), "entrypoint cannot be cleared: the image's default command is unknown because the image was not inspected")
	default:
		p.c.refuse(p.at(s, "entrypoint"), "add a command", "the entrypoint is empty and there is no command")
	}
}

// Literal escapes text so that Kubernetes does not expand $(NAME) in it.
func Literal(text string) string { return literal(text) }

// SplitCommand splits a command line into words as Compose does.
func SplitCommand(line string) ([]string, error) {
	var words types.ShellCommand
	err := words.DecodeMapstructure(line)
	return words, err
}
