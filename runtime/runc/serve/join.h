// What join.go tells join.c.

#include <stdint.h>

// Descriptors of "runc join", after the three of the program.
enum {
	join_report_fd = 3, // a pipe, which gets a byte if the program does not start
	join_plan_fd,       // a file with the plan
	join_target_fd,     // a pidfd of the container's first process
	join_cgroup_fds,    // the files "tasks" of its cgroups v1, from here on
};

struct join_limit {
	uint64_t resource, soft, hard;
};

// A plan is followed, without gaps, by so many
//
//	limits        struct join_limit
//	instructions  struct sock_filter, of seccomp
//	groups        gid_t
//
// and then by strings that end in NUL: the session keyring, oom_score_adj, the working
// directory, and so many paths where the program may be, arguments and variables.
struct join_plan {
	int32_t pid;                             // of the program, written back to the file; 0: there is none
	uint64_t bounding, effective, permitted; // capabilities
	uint32_t namespaces;                     // flags of setns
	uint32_t uid, gid;
	uint32_t no_new_privs, seccomp_flags;
	uint32_t find_home; // HOME is to be added, from the container's /etc/passwd
	uint32_t cgroups, limits, instructions, groups, paths, args, variables;
};
