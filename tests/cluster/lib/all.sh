# Sources the lab's libraries. The caller must set HERE.
. "$HERE/lib/settings.sh"
for part in downloads images packages base gate machines cgroups cluster home states; do . "$HERE/lib/$part.sh"; done
