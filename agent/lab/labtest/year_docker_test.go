//go:build lab && hosts

package labtest

import "strings"

// startDocker starts Docker on a host, and lets it pull from the lab's registry.
func (f *firm) startDocker(host string) {
	f.Helper()
	f.ssh(host, `echo `+drillServices+` registry.example.com >>/etc/hosts
		echo '{"storage-driver": "overlay2", "insecure-registries": ["registry.example.com"]}' >/etc/docker/daemon.json
		systemctl enable --now --quiet containerd docker`)
}

// uploadProjects copies the owner's files of some projects to /srv/stacks on a host.
func (f *firm) uploadProjects(host string, projects ...string) {
	f.Helper()
	f.ssh(host, "mkdir -p /srv/stacks")
	f.onWorkstation("tar -C " + f.dir + " -c " + strings.Join(projects, " ") + " | ssh " + host + " tar -x -C /srv/stacks")
}

// onServer runs a script in /srv/stacks, and logs and returns its output. The script must succeed.
func (f *firm) onServer(host, script string) string {
	f.Helper()
	output := f.ssh(host, inStacks(script)+" 2>&1")
	f.Logf("%s# %s\n%s", host, script, output)
	return output
}

// openBlogOnDocker installs the blog on h1, which does not have skein yet.
func (f *firm) openBlogOnDocker() {
	f.startDocker("h1")
	f.writeBlogVariables()
	f.uploadProjects("h1", "blog")
	f.onServer("h1", "cd blog; docker compose --progress quiet up --detach")

	f.dockerHost = "h1"
	f.visitThroughBalancer("h1")
	f.visitBlog(f.completeBlogInstaller())
}

// moveIn moves the blog to skein, and then replaces the balancer by skein's router.
func (f *firm) moveIn() {
	f.blog.measure("move of the blog from Docker", func() { f.onServer("h1", moveInCommand) })
	f.dockerHost = ""
	if running := f.ssh("h1", "docker ps --quiet"); running != "" {
		f.Errorf("Docker still runs the containers %s", running)
	}

	f.blog.measureHarmless("switch to skein's router", f.visitThroughRouter)
	f.expectNoRestart(func() { f.onServer("h1", "cd blog; skein apply") })
	f.expectWordPress("6.1")
}

// mirrorBlogFiles converts the paths that the move has left in place, so that the blog can fail over.
func (f *firm) mirrorBlogFiles() {
	f.wiki.measureHarmless("conversion of the blog's files", func() {
		f.blog.measure("conversion of the blog's files", func() { f.onServer("h1", "skein volume mirror ./blog --yes") })
	})
	f.expectNoRestart(func() { f.applyProject("blog") })
	contains(f.lab, "the output", f.installServers(f.servers...), "Everything would survive")
}

// moveBack gives both projects to the Docker of a host that has never run them, and removes skein.
func (f *firm) moveBack(host string) {
	f.startDocker(host)
	f.uploadProjects(host, "blog", "wiki")
	f.measureHarmless("switch to the balancer", func() { f.visitThroughBalancer(host) })

	f.measure("move to Docker", func() {
		f.onServer(host, "cd blog; "+moveOutCommand)
		f.onServer(host, "cd wiki; "+moveOutCommand)
	})
	f.dockerHost = host
	f.onServer(host, "skein status")

	f.measureHarmless("removal of skein", func() { f.onServer(host, "apt-get purge --yes --quiet skein") })
	f.measure("reboot without skein", func() {
		before := f.ssh(host, readBootID)
		f.trySSH(host, "systemctl reboot") // the connection may break first
		f.awaitBoot(host, before)
	})

	f.expectWordPress("6.8")
	f.expectMediaWiki("wiki", wikiHost, "1.39")
}

// execIn runs a command as a user in a service's container, in Docker or in skein, and returns its output.
func (f *firm) execIn(project, service, user string, args ...string) string {
	f.Helper()
	if f.dockerHost == "" {
		return f.skein(append([]string{"exec", "--project-name", project, "--user", user, service}, args...)...)
	}

	line := "cd " + project + "; docker compose exec -T --user " + user + " " + service
	for _, arg := range args {
		line += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return f.ssh(f.dockerHost, inStacks(line))
}
