<?xml version="1.0"?>
<ruleset name="Courant" xmlns="http://pmd.sf.net/ruleset/1.0.0">
    <description>Rules for the Courant client.</description>
    <!-- PHPMD 2.13 cannot parse an enum case that is named after a keyword. -->
    <exclude-pattern>src/Admin/AmqpOverflow.php</exclude-pattern>
    <rule ref="rulesets/unusedcode.xml"/>
    <rule ref="rulesets/design.xml">
        <!-- It counts every exception and enum as a dependency. -->
        <exclude name="CouplingBetweenObjects"/>
    </rule>
    <rule ref="rulesets/cleancode.xml/ErrorControlOperator"/>
    <rule ref="rulesets/cleancode.xml/DuplicatedArrayKey"/>
    <rule ref="rulesets/codesize.xml/NPathComplexity"/>
    <rule ref="rulesets/codesize.xml/ExcessiveClassComplexity"/>
    <rule ref="rulesets/codesize.xml/CyclomaticComplexity">
        <properties><property name="reportLevel" value="12"/></properties>
    </rule>
    <rule ref="rulesets/codesize.xml/ExcessiveMethodLength">
        <properties><property name="minimum" value="70"/></properties>
    </rule>
</ruleset>
