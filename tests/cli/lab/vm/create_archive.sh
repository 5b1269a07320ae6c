# shellcheck shell=sh
mkdir -p archive lists/partial

package() {
    mkdir -p "$1/DEBIAN"
    printf '%s\n' "Package: $1" 'Version: 9.9-1' 'Architecture: amd64' 'Maintainer: nobody' \
        "Depends: $2" 'Description: -' >"$1/DEBIAN/control"
    dpkg-deb --root-owner-group -b "$1" archive >&2
}

place=usr/lib/modules/9.9-amd64
mkdir -p linux-binary-9.9-amd64/$place linux-modules-9.9-amd64/$place/kernel linux-firmware
echo none >linux-binary-9.9-amd64/$place/vmlinuz
for module in virtio_pci 9p 9pnet_virtio overlay virtio_console configfs fuse loop ocfs2 ocfs2_stack_o2cb ocfs2_dlmfs; do
    : >linux-modules-9.9-amd64/$place/kernel/$module.ko
done
package linux-binary-9.9-amd64
package linux-modules-9.9-amd64
package linux-firmware
package linux-image-9.9-amd64 'linux-binary-9.9-amd64, linux-modules-9.9-amd64'
package linux-image-amd64 'linux-image-9.9-amd64, linux-firmware'

cd archive || exit
for file in *.deb; do
    dpkg-deb -f "$file"
    printf '%s\n' "Filename: ./$file" "Size: $(stat -c %s "$file")" "SHA256: $(sha256sum "$file" | cut -d ' ' -f 1)" ''
done >Packages

echo "deb [trusted=yes] file:$PWD ./" >../sources.list
cat >../apt.conf <<END
Dir::Etc::sourcelist "$PWD/../sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::State::lists "$PWD/../lists";
END
