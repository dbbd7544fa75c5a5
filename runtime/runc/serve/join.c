//go:build runcserve

// "runc join" becomes a program in a container that runs, confined as by "runc init", before
// the runtime of Go would start. It knows the ordinary case alone and explains nothing: whatever
// fails here, join.go leaves to "runc init".
//
// Its first process enters cgroups and namespaces, and ends. Only a child can be in the
// container's PID namespace: that becomes the program, as a child of the server. The container
// can see it from then on, so it is not dumpable, holds nothing of the machine but a pipe, and
// its file is the sealed copy of runc.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/keyctl.h>
#include <linux/seccomp.h>
#include <pwd.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "join.h"

static struct join_plan *plan;
static struct join_limit *limits;
static struct sock_filter *instructions;
static gid_t *groups;
static char *keyring, *oom_score_adj, *directory, **paths, **args, **variables;
static int32_t *pid; // in the file of the plan

static void must(int succeeded) {
	if (succeeded)
		return;
	if (write(join_report_fd, "!", 1) < 0)
		_exit(254); // the server is gone
	_exit(255);
}

static char *next_string(char **at) {
	char *s = *at;
	*at += strlen(s) + 1;
	return s;
}

// next_list has room for one more.
static char **next_list(char **at, uint32_t n) {
	char **list = calloc((size_t)n + 2, sizeof *list);
	must(list != NULL);
	for (uint32_t i = 0; i < n; i++)
		list[i] = next_string(at);
	return list;
}

static void read_plan(void) {
	struct stat file;
	must(fstat(join_plan_fd, &file) == 0);
	plan = mmap(NULL, file.st_size, PROT_READ, MAP_PRIVATE | MAP_POPULATE, join_plan_fd, 0);
	must(plan != MAP_FAILED);
	// The kernel writes the pid as it makes the child, so the server can reap that whenever this
	// process is killed. The child has no way to the file.
	struct join_plan *shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_POPULATE, join_plan_fd, 0);
	must(shared != MAP_FAILED && madvise(shared, sizeof *shared, MADV_DONTFORK) == 0);
	pid = &shared->pid;
	*pid = 0; // the page is writable before the kernel needs it
	limits = (struct join_limit *)(plan + 1);
	instructions = (struct sock_filter *)(limits + plan->limits);
	groups = (gid_t *)(instructions + plan->instructions);
	char *at = (char *)(groups + plan->groups);
	keyring = next_string(&at);
	oom_score_adj = next_string(&at);
	directory = next_string(&at);
	paths = next_list(&at, plan->paths);
	args = next_list(&at, plan->args);
	variables = next_list(&at, plan->variables);
}

// enter does what takes the machine's /proc and cgroups.
static void enter(void) {
	int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
	must(fd >= 0 && write(fd, oom_score_adj, strlen(oom_score_adj)) > 0);
	// A thread that moves itself is spared the lock on all processes, which waits for milliseconds.
	for (uint32_t i = 0; i < plan->cgroups; i++)
		must(write(join_cgroup_fds + i, "0", 1) == 1);
	must(prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) == 0);
	must(setns(join_target_fd, plan->namespaces) == 0);
	must(syscall(SYS_close_range, join_report_fd + 1, ~0U, 0) == 0);
	must(fcntl(join_report_fd, F_SETFD, FD_CLOEXEC) == 0);
}

// reset_scheduling leaves nothing of the agent's priority and processors.
static void reset_scheduling(void) {
	struct sched_param none = {0};
	must(sched_setscheduler(0, SCHED_OTHER, &none) == 0 && setpriority(PRIO_PROCESS, 0, 0) == 0);
	cpu_set_t all[8];
	memset(all, 0xff, sizeof all);
	must(sched_setaffinity(0, sizeof all, all) == 0);
}

// change_directory refuses one outside of the container's root, to which a link may lead.
static void change_directory(void) {
	char here[4096];
	must(chdir(directory) == 0 && syscall(SYS_getcwd, here, sizeof here) > 0 && here[0] == '/');
}

static void add_home(void) {
	const char *home = "/";
	int fd = open("/etc/passwd", O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
	must(fd >= 0 || errno == ENOENT);
	if (fd >= 0) {
		struct stat file;
		must(fstat(fd, &file) == 0 && S_ISREG(file.st_mode) && file.st_size <= 1 << 20);
		FILE *users = fdopen(fd, "r");
		must(users != NULL);
		struct passwd *user;
		while ((user = fgetpwent(users)) != NULL && user->pw_uid != plan->uid)
			;
		must(user == NULL || user->pw_dir != NULL);
		if (user != NULL)
			home = user->pw_dir;
		must(fclose(users) == 0);
	}
	must(asprintf(&variables[plan->variables], "HOME=%s", home) > 0);
}

static void set_limits(void) {
	for (uint32_t i = 0; i < plan->limits; i++)
		must(setrlimit(limits[i].resource, &(struct rlimit){limits[i].soft, limits[i].hard}) == 0);
}

static void load_seccomp(void) {
	struct sock_fprog filter = {plan->instructions, instructions};
	if (plan->instructions > 0)
		must(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, plan->seccomp_flags, &filter) == 0);
}

// become_user leaves the capabilities of the plan, none inheritable and so none ambient.
static void become_user(void) {
	int cap = 0, there;
	for (; (there = prctl(PR_CAPBSET_READ, cap, 0, 0, 0)) >= 0; cap++)
		if (there && (cap >= 64 || !(plan->bounding >> cap & 1)))
			must(prctl(PR_CAPBSET_DROP, cap, 0, 0, 0) == 0);
	must(errno == EINVAL && cap > CAP_AUDIT_READ); // the kernel's list has ended, and no filter has answered
	must(prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0) == 0);
	must(setgroups(plan->groups, groups) == 0 && setgid(plan->gid) == 0 && setuid(plan->uid) == 0);
	must(prctl(PR_SET_KEEPCAPS, 0, 0, 0, 0) == 0);
	struct __user_cap_header_struct self = {.version = _LINUX_CAPABILITY_VERSION_3};
	struct __user_cap_data_struct caps[2] = {
		{.effective = (uint32_t)plan->effective, .permitted = (uint32_t)plan->permitted},
		{.effective = plan->effective >> 32, .permitted = plan->permitted >> 32},
	};
	must(syscall(SYS_capset, &self, caps) == 0);
	must(prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) == 0); // another user has the machine's setting
}

// find_program takes the first path that is there. If that is no program, "runc init" looks further.
static char *find_program(void) {
	struct stat file;
	char **path = paths;
	while (*path != NULL && stat(*path, &file) != 0)
		path++;
	must(*path != NULL);
	return *path;
}

static int become_program(void *unused) {
	(void)unused;
	must(setsid() >= 0);
	must(syscall(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, keyring) >= 0 || errno == ENOSYS);
	reset_scheduling();
	change_directory();
	if (plan->find_home)
		add_home();
	set_limits();
	// Without no_new_privs it takes a capability to load a filter.
	if (plan->no_new_privs)
		must(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0);
	else
		load_seccomp();
	become_user();
	char *program = find_program();
	if (plan->no_new_privs)
		load_seccomp();
	execve(program, args, variables);
	must(0);
	return 255;
}

static void __attribute__((constructor)) join(int argc, char **argv) {
	if (argc != 2 || strcmp(argv[1], "join") != 0)
		return;
	read_plan();
	enter();
	static char stack[64 << 10] __attribute__((aligned(16)));
	must(clone(become_program, stack + sizeof stack, CLONE_PARENT | CLONE_PARENT_SETTID | SIGCHLD, NULL, pid) > 0);
	_exit(0);
}
