package provision

import "testing"

// addOldDockerRules gives a host the rules and the unit of version 0.7.0.
func addOldDockerRules(h *host) {
	setFirewall(h, "docker=true\ndockerunit=true\niptablesfile=/etc/iptables/rules.v4", ":FORWARD DROP", ":DOCKER-USER -", "-A FORWARD -j DOCKER-USER",
		"-A DOCKER-USER -d 10.64.0.0/12 -j ACCEPT", "-A DOCKER-USER -s 10.64.0.0/12 -j ACCEPT")
}

func TestPlanAppliesTheOwnersRulesOnlyOnRequest(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"an upgrade keeps the old rules", func(w *world) {
			w.enroll(w.hosts...)
			addOldDockerRules(w.a)
		}, []string{"!run:", "!SKEIN_MANAGE_FIREWALL", "root@a: your firewall rules do not apply to its published ports"}},
		{"Docker's rules are deleted", func(w *world) {
			w.enroll(w.hosts...)
			addOldDockerRules(w.a)
			w.ApplyFirewall = true
		}, []string{
			"rm /etc/systemd/system/skein-docker.service", "iptables -w -D DOCKER-USER -d 10.64.0.0/12 -j ACCEPT", "ACCEPT$|d' /etc/iptables/rules.v4",
			"set SKEIN_MANAGE_FIREWALL=true; restart the agent", "!do not apply",
		}},
		{"ufw's rules are deleted", func(w *world) {
			w.enroll(w.hosts...)
			setFirewall(w.a, "manager=ufw", append(ufwChains, "-A ufw-user-forward -d 10.64.0.0/12 -j ACCEPT")...)
			w.ApplyFirewall = true
		}, []string{"ufw route delete allow to 10.64.0.0/12", "!route delete allow from"}},
		{"Docker is installed later", func(w *world) {
			w.enroll(w.hosts...)
			setFirewall(w.a, "docker=true")
		}, []string{"10.0.0.1; set SKEIN_MANAGE_FIREWALL=true; restart the agent", "10.0.0.2; no changes"}},
		{"the agent already manages the rules", func(w *world) {
			w.enroll(w.a)
			w.hosts = w.hosts[:1]
			setFirewall(w.a, "docker=true")
			w.a.report.Firewall.Managed = true
			w.ApplyFirewall = true
		}, []string{"10.0.0.1; no changes"}},
	})
}

// useLocalhost lists only a, as localhost.
func (w *world) useLocalhost() {
	w.hosts = w.hosts[:1]
	w.a.local = true
}

// closeAPI makes a the only node of a cluster that "cluster up localhost" has created behind ufw.
func (w *world) closeAPI(rules ...string) {
	w.enroll(w.a)
	w.a.report.Firewall.LocalAPI = true
	w.a.report.Firewall.Managed = true
	enableUFW(w.a, append(rules, allowPods, allowPods+" -p tcp --dport 7373", allowPublic[1])...)
}

func TestPlanClosesTheAPIOfALocalCluster(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"localhost", func(w *world) {
			w.useLocalhost()
			enableUFW(w.a)
		}, []string{"set SKEIN_LOCAL_API=true", "port 7373 answers only this server", "!ufw allow 7373", "ufw allow 443/tcp", "!stay restricted"}},
		{"the user opts out", func(w *world) {
			w.useLocalhost()
			w.Settings = map[string]string{settingLocalAPI: "false"}
			enableUFW(w.a)
		}, []string{"set SKEIN_LOCAL_API=false", "ufw allow 7373/tcp"}},
		{"one remote host", func(w *world) { w.hosts = w.hosts[:1] }, []string{"!SKEIN_LOCAL_API"}},
		{"localhost and others", func(w *world) { w.a.local = true }, []string{"!SKEIN_LOCAL_API"}},
		{"an existing cluster", func(w *world) {
			w.useLocalhost()
			w.enroll(w.a)
		}, []string{"no changes"}},
		{"the same command again", func(w *world) {
			w.useLocalhost()
			w.closeAPI()
		}, []string{"no changes", "answers only this server"}},
		{"from another computer", func(w *world) {
			w.hosts = w.hosts[:1]
			w.closeAPI()
		}, []string{"port 7373 of root@a opens to other machines", "run: ufw allow 7373/tcp; set SKEIN_LOCAL_API=false; restart the agent"}},
		{"a server is added", func(w *world) {
			w.a.local = true
			w.closeAPI()
			enableUFW(w.b)
		}, []string{"opens to other machines", "10.0.0.2; install amd64.deb; run: ufw allow 7373/tcp"}},
		{"the owner has restricted the port", func(w *world) {
			w.hosts = w.hosts[:1]
			w.closeAPI("-s 192.0.2.9 -p tcp --dport 7373")
		}, []string{"set SKEIN_LOCAL_API=false", "!ufw allow 7373/tcp"}},
		{"the agent has not restarted", func(w *world) {
			w.enroll(w.a)
			w.nodes[0].localAPI = true
		}, []string{"set SKEIN_LOCAL_API=false; restart the agent"}},
	})
}
