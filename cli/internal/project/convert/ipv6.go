package convert

import (
	"context"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

func ipv6Offer(project *compose.Manifest) []string {
	if project.Network == nil {
		return nil
	}
	return project.Network.IPv6Offer
}

// askAboutIPv6 lets the owner of a project from an earlier version decide whether its ports open over IPv6.
// It stores the answer in input, and returns the project as converted with it.
func askAboutIPv6(ctx context.Context, opt *options.Options, input *compose.Options, project *compose.Manifest) (*compose.Manifest, error) {
	ports := ipv6Offer(project)
	if len(ports) == 0 || opt.Ask == nil {
		return project, nil
	}

	question := "Docker would also publish these ports over IPv6:\n  " + strings.Join(ports, "\n  ") + "\nOpen them on the nodes' IPv6 addresses?"
	answer, err := opt.Ask(textutil.Sanitize(question))
	if err != nil {
		return nil, err
	}
	input.IPv6 = &answer
	return convertQuietly(ctx, *input)
}

// noteIPv6 names the ports about which the owner has not decided.
func noteIPv6(opt *options.Options, project *compose.Manifest) {
	if ports := ipv6Offer(project); len(ports) > 0 {
		opt.Session.NoteIfNew("Docker would also publish these ports over IPv6: " + strings.Join(ports, ", ") + "; to open them, run: " + opt.ApplyCommand("--yes"))
	}
}
