"""Archives the contents of a directory, and writes the checksum to FILE.sha256: archive.py DIRECTORY FILE

FILE ends in .tar.gz or .zip. This replaces tar, zip and sha256sum, which differ between operating systems.
"""

import hashlib
import sys
import tarfile
import zipfile
from pathlib import Path


def owned_by_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member


def main() -> None:
    directory, file = map(Path, sys.argv[1:])
    if file.suffix == ".zip":
        with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
            for path in sorted(directory.rglob("*")):
                archive.write(path, path.relative_to(directory))
    else:
        with tarfile.open(file, "w:gz", compresslevel=6) as archive:
            for path in sorted(directory.iterdir()):
                archive.add(path, path.name, filter=owned_by_root)
    checksum = hashlib.sha256(file.read_bytes()).hexdigest()
    Path(f"{file}.sha256").write_bytes(f"{checksum}  {file.name}\n".encode())


if __name__ == "__main__":
    main()
