<?xml version="1.0"?>
<phpunit bootstrap="tools/autoload.php" cacheResult="false" failOnWarning="true" failOnRisky="true"
         convertDeprecationsToExceptions="true">
    <testsuite name="Courant">
        <directory>tests</directory>
    </testsuite>
</phpunit>
