package moveout

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// A composeRunner runs "docker compose" with additional variables.
type composeRunner func(ctx context.Context, variables []string, args ...string) error

// findCompose returns nil if the host has neither Docker's plugin nor a separate Compose 2.
func findCompose(ctx context.Context, socket string) composeRunner {
	for _, program := range [][]string{{"docker", "compose"}, {"docker-compose"}} {
		version, err := exec.CommandContext(ctx, program[0], append(program[1:], "version", "--short")...).Output()
		if err != nil || strings.HasPrefix(strings.TrimPrefix(string(version), "v"), "1.") {
			continue
		}

		// With another user's HOME, root would run that user's plugins.
		home, _ := os.UserHomeDir() // Docker then has no configuration either
		config := cmp.Or(os.Getenv("DOCKER_CONFIG"), filepath.Join(home, ".docker"))
		return func(ctx context.Context, variables []string, args ...string) error {
			cmd := exec.CommandContext(ctx, program[0], slices.Concat(program[1:], args)...)
			cmd.Env = slices.Concat(os.Environ(), variables, []string{"DOCKER_HOST=unix://" + socket, "DOCKER_CONFIG=" + config})
			out, err := cmd.CombinedOutput()
			if err != nil {
				return fmt.Errorf("docker compose: %s", cmp.Or(lastLine(string(out)), err.Error()))
			}
			return nil
		}
	}
	return nil
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

// runCompose runs a command of Compose for a project, after writeEnvFiles.
func (c *command) runCompose(ctx context.Context, p *plan, command ...string) error {
	args := []string{"--project-name", p.project.Name, "--project-directory", p.project.Directory}
	for _, file := range p.project.Files {
		args = append(args, "--file", file)
	}
	for _, file := range p.input.EnvFiles {
		args = append(args, "--env-file", absolute(file))
	}
	for _, profile := range p.input.Profiles {
		args = append(args, "--profile", profile)
	}

	// The shell would override the files. PATH selects the programs that Compose runs.
	variables := []string{"PWD=" + p.project.Directory}
	if p.place.Home != "" {
		variables = append(variables, "HOME="+p.place.Home)
	}
	for name, value := range p.project.Variables {
		_, inShell := os.LookupEnv(name)
		isSafe := slices.Contains(loginVariables, name) || inShell && slices.Contains(p.storedVariables(), name) && !strings.HasPrefix(name, "LD_")
		if isSafe && name != "PATH" {
			variables = append(variables, name+"="+value)
		}
	}
	return c.compose(ctx, variables, append(args, command...)...)
}

// createCommand creates the containers of the members from the images that Docker has.
func (p *plan) createCommand() []string {
	command := []string{"create", "--no-build", "--pull", "never"}
	var services []string
	for _, m := range p.members {
		services = append(services, m.Name)
		if count := max(m.replicas, 1); count != m.Replicas {
			command = append(command, "--scale", m.Name+"="+strconv.Itoa(count))
		}
	}
	return append(command, services...)
}
