<tool id="count_lines" name="Count lines" version="1.0" profile="23.0">
  <command><![CDATA[echo "\$(wc -l < '$input') lines, counted on \$(hostname)" > '$output']]></command>
  <inputs><param name="input" type="data" format="txt" label="Text"/></inputs>
  <outputs><data name="output" format="txt"/></outputs>
</tool>
