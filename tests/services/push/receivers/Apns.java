import com.eatthepath.pushy.apns.auth.ApnsVerificationKey;
import com.eatthepath.pushy.apns.server.*;
import io.netty.bootstrap.ServerBootstrap;
import io.netty.buffer.ByteBuf;
import io.netty.handler.codec.http2.Http2Headers;
import java.io.*;
import java.math.BigInteger;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.*;

/** Runs pushy's validating APNs server. Prints its port, then a line of JSON for each push. */
public class Apns implements MockApnsServerListener {
    static final String TOPIC = "org.example.chat";
    /** The topic of `hearth doctor`. pushy verifies credentials only for a device that it knows. */
    static final String PROBE = "hearth.probe";
    static final String LIVE = "a".repeat(64), DEAD = "d".repeat(64), ONCE_DEAD = "e".repeat(64);

    public static void main(String[] args) throws Exception {
        var key = ApnsVerificationKey.loadFromPkcs8File(new File("apns.pub"), "TEAM", "KEY");
        var validators = new ValidatingPushNotificationHandlerFactory(
            Map.of(TOPIC, Set.of(LIVE, "b".repeat(64), DEAD, ONCE_DEAD), PROBE, Set.of("0".repeat(64))),
            Map.of(DEAD, Instant.now().plusSeconds(3600), ONCE_DEAD, Instant.now().minusSeconds(3600)),
            Map.of("KEY", key),
            Map.of(key, Set.of(TOPIC, PROBE)));
        var server = new MockApnsServerBuilder()
            .setServerCredentials(new File("server.pem"), new File("server.key"), null)
            .setUseAlpn(true)
            .setListener(new Apns())
            .setHandlerFactory(session -> {
                var validator = validators.buildHandler(session);
                return (headers, payload) -> {
                    if (headers.path().toString().startsWith("/device-first/")) {
                        throw new RejectedNotificationException(RejectionReason.BAD_DEVICE_TOKEN);
                    }
                    headers.set("authorization", withDer(headers.get("authorization").toString()));
                    validator.handlePushNotification(headers, payload);
                    if (PROBE.contentEquals(headers.get("apns-topic"))) {
                        throw new RejectedNotificationException(RejectionReason.BAD_DEVICE_TOKEN);
                    }
                };
            })
            .build();
        // `start` would bind every interface.
        var field = MockApnsServer.class.getSuperclass().getDeclaredField("bootstrap");
        field.setAccessible(true);
        var channel = ((ServerBootstrap) field.get(server)).bind("127.0.0.1", 0).sync().channel();
        System.out.println(((InetSocketAddress) channel.localAddress()).getPort());
        System.in.read();
        System.exit(0);
    }

    /** pushy verifies a signature in DER, while JWS and Apple have r and s side by side. */
    static String withDer(String token) {
        int start = token.lastIndexOf('.') + 1;
        byte[] raw = Base64.getUrlDecoder().decode(token.substring(start));
        byte[] r = new BigInteger(1, raw, 0, 32).toByteArray(), s = new BigInteger(1, raw, 32, 32).toByteArray();
        var der = new ByteArrayOutputStream();
        der.writeBytes(new byte[] {0x30, (byte) (r.length + s.length + 4), 2, (byte) r.length});
        der.writeBytes(r);
        der.writeBytes(new byte[] {2, (byte) s.length});
        der.writeBytes(s);
        return token.substring(0, start) + Base64.getUrlEncoder().withoutPadding().encodeToString(der.toByteArray());
    }

    public void handlePushNotificationAccepted(Http2Headers headers, ByteBuf payload) {
        print(headers, payload, "ACCEPTED");
    }

    public void handlePushNotificationRejected(Http2Headers headers, ByteBuf payload, RejectionReason reason, Instant since) {
        print(headers, payload, reason.name());
    }

    static void print(Http2Headers headers, ByteBuf payload, String status) {
        System.out.println("""
            {"to":"%s","status":"%s","push_type":"%s","collapse_id":"%s","payload":%s}""".formatted(
            headers.path().toString().replace("/3/device/", ""),
            status,
            headers.get("apns-push-type"),
            headers.get("apns-collapse-id"),
            payload.toString(0, payload.writerIndex(), StandardCharsets.UTF_8)));
    }
}
