# shellcheck shell=sh
# Makes the uploaded backup the one that the next increment continues.
set -eu
read -r name < /tmp/backup.name
cp /tmp/backup.position /position/.partial
sync /position/.partial
mv /position/.partial "/position/$REVISION.$name"
for file in /position/[0-9]*.*Z-*; do
    [ "$file" = "/position/$REVISION.$name" ] || rm "$file"
done
