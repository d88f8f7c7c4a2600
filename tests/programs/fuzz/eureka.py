"""The bodies of Eureka's registrations: what is not refused must be fit for the log."""

import gzip

import msgspec

from registry.http.reading.hosts import is_endpoint, is_host
from registry.model import RegistrationRequest
from registry.protocols.eureka.stored import original_of
from registry.protocols.eureka.writing import bodies
from registry.protocols.eureka.writing.instances import sent_instance
from registry.protocols.eureka.writing.translation import request_of
from registry.state.catalog import limits
from registry.wire.fields import NAME, SERVICE_ID

# These two say the same.
SPRING = """{"instance":{"instanceId":"web-1:shop:8080","app":"SHOP",
"appGroupName":null,"ipAddr":"10.0.0.1","sid":"na","hostName":"web-1","status":"UP",
"healthCheckUrl":"http://web-1:8081/actuator/health","secureHealthCheckUrl":null,
"vipAddress":"shop","countryId":1,"overriddenStatus":"UNKNOWN","actionType":null,
"dataCenterInfo":{"@class":"com.netflix.appinfo.MyDataCenterInfo","name":"MyOwn"},
"leaseInfo":{"renewalIntervalInSecs":5,"durationInSecs":15,"evictionTimestamp":0},
"metadata":{"management.port":"8081","a_/":"grün & <b>"},"lastDirtyTimestamp":"1700",
"port":{"$":8080,"@enabled":"true"},"securePort":{"$":443,"@enabled":"false"}}}
""".encode()
XML = """<?xml version="1.0" encoding="UTF-8"?>
<instance>
  <instanceId>web-1:shop:8080</instanceId><app>SHOP</app><asgName/>
  <hostName>web-1</hostName><ipAddr>10.0.0.1</ipAddr><vipAddress>shop</vipAddress>
  <status>UP</status><overriddenstatus>UNKNOWN</overriddenstatus>
  <port enabled="true">8080</port><securePort enabled="false">443</securePort>
  <healthCheckUrl>http://web-1:8081/actuator/health</healthCheckUrl>
  <dataCenterInfo class="com.netflix.appinfo.MyDataCenterInfo">
    <name>MyOwn</name><metadata class="java.util.Collections$EmptyMap"/>
  </dataCenterInfo>
  <leaseInfo>
    <renewalIntervalInSecs>5</renewalIntervalInSecs><durationInSecs>15</durationInSecs>
  </leaseInfo>
  <metadata>
    <management.port>8081</management.port>
    <a___.002f>grün &amp; <![CDATA[<b>]]></a___.002f>
  </metadata>
  <lastDirtyTimestamp>1700</lastDirtyTimestamp>
</instance>""".encode()
JAVASCRIPT = (
    b'{"instance":{"app":"shop","hostName":"localhost","ipAddr":"127.0.0.1",'
    b'"port":8080,"vipAddress":"shop.example.com","dataCenterInfo":{"name":"MyOwn"}}}'
)
_ODD = (
    b'{"app":"shop","hostName":"a b","ipAddr":"fd00::a","vipAddress":"${a} b,c",'
    b'"securePort":"8443","status":"down","secureHealthCheckUrl":"https://u:p@[::1]/a",'
    b'"dataCenterInfo":{"name":"Amazon","metadata":{"instance-id":"i/1"}},'
    b'"metadata":{"registry.check":true,"weight":3,"zone":"z","a":{"b":[1]}}}'
)
SAMPLES = (SPRING, XML, JAVASCRIPT, _ODD)
PACKED = (gzip.compress(JAVASCRIPT, mtime=0),)


def register(body: bytes) -> None:
    sent = sent_instance(bodies.document_of(body), "shop")
    request = request_of(sent)
    logged = msgspec.msgpack.encode(request)
    assert msgspec.msgpack.decode(logged, type=RegistrationRequest) == request
    more = {k: v for k, v in sent.metadata.items() if k not in request.metadata}
    original = msgspec.structs.replace(sent.original, more_metadata=more)
    assert original_of(request) == original
    assert SERVICE_ID.fullmatch(request.service_id or "")
    assert NAME.fullmatch(request.name)
    assert is_host(request.host)
    assert 0 <= request.port <= limits.MAX_PORT
    assert limits.MIN_WEIGHT <= request.weight <= limits.MAX_WEIGHT
    assert limits.MIN_TTL_SECONDS <= sent.lease_s <= limits.MAX_TTL_SECONDS
    for check in request.checks:
        host, port = check.host or request.host, check.port or request.port
        assert check.is_reported or is_endpoint(check.path, host, port)


def register_packed(body: bytes) -> None:
    register(bodies.unpacked(body, "gzip"))
