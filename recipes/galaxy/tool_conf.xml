<?xml version="1.0"?>
<toolbox>
  <section id="tools" name="Tools">
    <tool file="/etc/galaxy/count_lines.xml"/>
    <tool_dir dir="/srv/galaxy/shared/tools"/>
  </section>
</toolbox>
