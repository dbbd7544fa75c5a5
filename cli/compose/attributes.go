package compose

import (
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// checkRestart refuses a restart policy that does not exist.
func (c *converter) checkRestart(s types.ServiceConfig) {
	name, retries, counted := strings.Cut(s.Restart, ":")
	_, err := strconv.ParseUint(retries, 10, 31)
	if !slices.Contains([]string{"", "no", "always", "on-failure", "unless-stopped"}, name) || counted && (name != "on-failure" || err != nil) {
		c.refuse(c.sources.at("services", s.Name, "restart"), `write "no", always, unless-stopped, on-failure or on-failure:NUMBER`, "restart: there is no %s", quote(s.Restart))
	}
	if s.Deploy == nil || s.Deploy.RestartPolicy == nil {
		return
	}
	if when := s.Deploy.RestartPolicy.Condition; !slices.Contains([]string{"", "none", "no", "on-failure", "any", "always", "unless-stopped"}, when) {
		c.refuse(c.sources.at("services", s.Name, "deploy", "restart_policy", "condition"), "write none, on-failure or any", "restart_policy: there is no condition %s", quote(when))
	}
}
