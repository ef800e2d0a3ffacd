import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import javax.security.auth.callback.Callback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler;
import software.amazon.msk.auth.iam.internals.AWS4SignedPayloadGenerator;
import software.amazon.msk.auth.iam.internals.AuthenticationRequestParams;

/**
 * Prints what Amazon's library signs for the broker {@code args[0]} and the key in the environment:
 * the AWS_MSK_IAM payload without and with the session token, then the bearer token. Each line starts
 * with its signing time, because the library has no clock to inject. Opens no connection.
 */
public final class MskSigner {
    public static void main(String[] args) throws Exception {
        var session = EnvironmentVariableCredentialsProvider.create().resolveCredentials();
        var basic = AwsBasicCredentials.create(session.accessKeyId(), session.secretAccessKey());
        for (var key : List.of(basic, session)) {
            var request = AuthenticationRequestParams.create(args[0], key, "klamm");
            print(() -> new String(
                new AWS4SignedPayloadGenerator().signedPayload(request), StandardCharsets.UTF_8));
        }
        var handler = new IAMOAuthBearerLoginCallbackHandler();
        handler.configure(Map.of(), "OAUTHBEARER", List.of());
        print(() -> {
            var callback = new OAuthBearerTokenCallback();
            handler.handle(new Callback[] {callback});
            return callback.token().value();
        });
    }

    /** Repeats until signing starts and ends within the same second. */
    private static void print(java.util.concurrent.Callable<String> sign) throws Exception {
        long second;
        String signed;
        do {
            second = System.currentTimeMillis() / 1000;
            signed = sign.call();
        } while (second != System.currentTimeMillis() / 1000);
        System.out.println(second + " " + signed);
    }
}
