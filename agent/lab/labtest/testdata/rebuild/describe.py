"""describe.py PATH... prints all that a restore must preserve of each file at or below the paths."""

import hashlib
import os
import stat
import sys


def describe(path):
    info = os.lstat(path)
    attributes = {key: os.getxattr(path, key, follow_symlinks=False) for key in sorted(os.listxattr(path, follow_symlinks=False))}
    facts = [ascii(path), stat.filemode(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns, attributes]

    if stat.S_ISLNK(info.st_mode):
        facts.append(os.readlink(path))
    if stat.S_ISREG(info.st_mode):
        with open(path, "rb") as file:
            checksum = hashlib.sha256(file.read()).hexdigest()
        is_sparse = info.st_blocks * 512 < info.st_size / 2
        facts += [info.st_nlink, is_sparse, checksum]
    print(*facts)

    if stat.S_ISDIR(info.st_mode):
        for name in sorted(os.listdir(path)):
            describe(os.path.join(path, name))


for argument in sys.argv[1:]:
    describe(argument)
