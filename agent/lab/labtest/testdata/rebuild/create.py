"""create.py DIR... fills directories with files whose metadata a copy can easily lose."""

import os
import struct
import sys

# These are the kernel's encodings of "user:1234:r--" in the ACL of a file, and of cap_net_bind_service=ep.
ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 6, -1, 2, 4, 1234, 4, 4, -1, 16, 4, -1, 32, 4, -1)
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)


def create(name, size, owner, mode):
    with open(name, "wb") as file:
        file.write(os.urandom(size))
    os.chown(name, owner, owner + 1)
    os.chmod(name, mode)


for directory in sys.argv[1:]:
    os.makedirs(directory + "/empty")
    os.chdir(directory)

    create("film", 5_000_000, 1000, 0o640)
    os.setxattr("film", "user.rating", b"5\0\xff")
    os.link("film", "hard link")
    create(b"caf\xe9", 100, 33, 0o644)
    os.setxattr(b"caf\xe9", "system.posix_acl_access", ACL)
    create("program", 70_000, 0, 0o4755)
    os.setxattr("program", "security.capability", CAPABILITY)
    create("sparse", 10, 999, 0o600)
    os.truncate("sparse", 50_000_000)

    os.symlink("/etc/passwd", "outside")
    os.lchown("outside", 1000, 1000)
    os.mkfifo("pipe")

    os.chown(".", 1000, 100)
    os.chmod(".", 0o2775)
    os.setxattr(".", "user.album", b"2026")
    os.setxattr(".", "system.posix_acl_default", ACL)
