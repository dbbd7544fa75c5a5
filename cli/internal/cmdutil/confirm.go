package cmdutil

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// Confirm asks the user, unless --yes is set. It returns an error unless the answer is yes.
func (s *Session) Confirm(c *cli.Context, question string) error {
	if !c.Bool("yes") && !s.InTTY {
		return clierr.Usage("add --yes to continue without a terminal", "this needs confirmation; nothing was changed")
	}

	agreed, err := s.Ask(c, question)
	if err == nil && !agreed {
		return clierr.Failed("", "canceled; nothing was changed")
	}
	return err
}

// Ask returns the answer to a question on the terminal. With --yes, it returns true without asking.
func (s *Session) Ask(c *cli.Context, question string) (bool, error) {
	if c.Bool("yes") {
		return true, nil
	}
	return s.Prompt(c.Context, question)
}

// Prompt is like Ask, but ignores --yes.
func (s *Session) Prompt(ctx context.Context, question string) (bool, error) {
	fmt.Fprint(s.RawStderr, question+" [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(s.Stdin).ReadString('\n') // the end of input means no
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case text := <-answer:
		return text == "y" || text == "yes", nil
	}
}
