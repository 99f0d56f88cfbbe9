# Machines with Debian and systemd, for the commands of docs/how-to/services.md: containers of systemd-nspawn. Needs root, systemd-nspawn and debootstrap.
#
#   machines.sh DIRECTORY    makes an empty Debian in DIRECTORY/debian. Packages that the page installs are only in the cache of apt.
#
# Source it in a network and a mount namespace of its own (unshare -mn) to start them. $machines is DIRECTORY.
if [ "$0" = "${BASH_SOURCE[0]}" ]; then
  set -e
  . /etc/os-release
  debootstrap --variant=minbase --include=systemd-sysv,dbus "$VERSION_CODENAME" "$1/debian" > "$1/debootstrap.log" || { tail "$1/debootstrap.log" >&2; exit 1; }
  chroot "$1/debian" apt-get install -qq -y --no-install-recommends --download-only ca-certificates libstdc++6 prometheus > /dev/null
  exit
fi

declare -A pid container
# A container outlives systemd-nspawn; with its first process everything in it ends.
trap 'kill -KILL "${pid[@]}" $(jobs -p) 2> /dev/null || true' EXIT

# on NAME COMMAND [ARGUMENT...]: runs it there as root, as after a login.
on() { nsenter -t "${pid[$1]}" -a env -i HOME=/root LANG=C.UTF-8 REGATTA_TIMEOUT=60s PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "${@:2}"; }

# boot NAME [OPTION...]: starts a machine, a new one or one that was switched off.
boot() {
  local name=$1
  [ -d "$machines/$name" ] || cp -a "$machines/debian" "$machines/$name"
  systemd-nspawn --quiet --boot --register=no --keep-unit --console=pipe --machine="$name" --directory="$machines/$name" "${@:2}" < /dev/null > "$machines/$name.log" 2>&1 &
  container[$name]=$!
  # The page's `wait` is not for it.
  disown
  for _ in {1..300}; do
    pid[$name]=$(pgrep -P "${container[$name]}" || true)
    [ -z "${pid[$name]}" ] || ! on "$name" systemctl is-system-running --wait > /dev/null 2>&1 || return 0
    sleep 0.2
  done
  echo "$name did not start: $(tail "$machines/$name.log")" >&2
  return 1
}

switch_off() {
  on "$1" poweroff
  while [ -e "/proc/${container[$1]}" ]; do sleep 0.2; done
}

# The network between them: each is 10.0.0.N.
connect() {
  ip link set lo up
  ip link add machines type bridge
  ip address add 10.0.0.254/24 dev machines
  ip link set machines up
  for n in "$@"; do
    boot "10.0.0.$n" --network-bridge=machines
    nsenter -t "${pid[10.0.0.$n]}" -n sh -c "ip address add 10.0.0.$n/24 dev host0 && ip link set host0 up && ip link set lo up"
  done
}

ssh() {
  [ "$1" != -n ] || shift
  on "${1#root@}" sh -c "cd && ${*:2}"
}

scp() {
  local to=${*: -1} file
  for file in "${@:1:$#-1}"; do
    local name=${to#*:}
    ssh "${to%:*}" "cat > '${name:-$(basename "$file")}'" < "$file"
  done
}

# Replaces the package by one with a higher version.
newer() {
  dpkg-deb -R "$machines"/regatta_*.deb "$machines/newer"
  rm "$machines"/regatta_*.deb
  sed -i 's/^Version: .*/&+newer/' "$machines/newer/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip -z1 --build "$machines/newer" "$machines/regatta_newer.deb" > /dev/null
}

# Prints a package whose installation fails after the old one has stopped the nodes, as on a full disk.
broken() {
  mkdir "$machines/broken"
  dpkg-deb --control "$machines"/regatta_*.deb "$machines/broken/DEBIAN"
  printf '#!/bin/sh\nexit 1\n' | install /dev/stdin "$machines/broken/DEBIAN/preinst"
  dpkg-deb --root-owner-group --build "$machines/broken" "$machines/broken.deb" > /dev/null
  cat "$machines/broken.deb"
}
