package dockerguard

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A container is one of Docker's containers. Running means that it has a process.
type container struct {
	dockerproject.Container
	pid int
}

func newContainer(c dockerengine.Container) container {
	policy := c.HostConfig.RestartPolicy
	return container{
		pid: c.State.Pid,
		Container: dockerproject.Container{
			ID: c.ID, Name: strings.TrimPrefix(c.Name, "/"), Service: dockerengine.Service(c), Running: c.State.Running && !c.State.Restarting,
			Restart: dockerproject.RestartPolicy{Name: string(policy.Name), MaxRetries: policy.MaximumRetryCount},
		},
	}
}

// stored returns the containers of each Compose project according to the files in the engine's data
// directory. They also answer for a daemon that is starting or hung, or that has left its containers running.
//
// The files are not part of Docker's API, so unreadable ones are skipped, and the daemon is asked too.
func (g *Guard) stored(engineRoot string) map[string][]container {
	projects := map[string][]container{}
	root := filepath.Join(engineRoot, "containers")
	entries, _ := os.ReadDir(root) // Docker may have been removed
	for _, entry := range entries {
		var config struct {
			Name   string
			Config struct{ Labels map[string]string }
			State  struct {
				Running bool
				Pid     int
			}
		}
		dir := filepath.Join(root, entry.Name())
		if !readJSON(filepath.Join(dir, "config.v2.json"), &config) {
			continue
		}

		c := container{pid: config.State.Pid}
		c.ID = entry.Name()
		c.Name = strings.TrimPrefix(config.Name, "/")
		c.Service = config.Config.Labels[dockerengine.LabelService]
		c.Running = config.State.Running && g.cfg.Host.IsAlive(c.ID, c.pid)

		var host struct{ RestartPolicy dockerengine.RestartPolicy }
		if readJSON(filepath.Join(dir, "hostconfig.json"), &host) {
			c.Restart = dockerproject.RestartPolicy{Name: string(host.RestartPolicy.Name), MaxRetries: host.RestartPolicy.MaximumRetryCount}
		}
		project := dockerengine.ProjectOfLabels(config.Config.Labels)
		projects[project] = append(projects[project], c)
	}
	return projects
}

func readJSON(path string, into any) bool {
	data, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(data, into) == nil
}
