package dev.portolan;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Converts PKCS #1 and SEC 1 keys, which cert-manager writes by default, to PKCS #8. grpc-java reads only that. */
final class PrivateKeys {
  private static final Pattern LEGACY = Pattern.compile("-----BEGIN (?:RSA|EC) PRIVATE KEY-----([A-Za-z0-9+/=\\s]+)-----END");
  private static final int INTEGER = 0x02;
  private static final int OCTET_STRING = 0x04;
  private static final int SEQUENCE = 0x30;

  private PrivateKeys() {}

  /** The PEM text of {@code key}. PKCS #8 only adds the algorithm, which is that of the first certificate in {@code chain}. */
  static InputStream asPkcs8(Path key, Path chain) throws IOException {
    String text = Files.readString(key, ISO_8859_1);
    Matcher legacy = LEGACY.matcher(text);
    if (legacy.find()) {
      byte[] inner = der(OCTET_STRING, Base64.getMimeDecoder().decode(legacy.group(1)));
      String encoded = Base64.getMimeEncoder().encodeToString(der(SEQUENCE, der(INTEGER, new byte[1]), algorithm(chain), inner));
      text = "-----BEGIN PRIVATE KEY-----\n" + encoded + "\n-----END PRIVATE KEY-----\n";
    }
    return new ByteArrayInputStream(text.getBytes(ISO_8859_1));
  }

  /** The first member of the SubjectPublicKeyInfo. For RSA and named curves, its length fits in one byte. */
  private static byte[] algorithm(Path chain) throws IOException {
    try (InputStream pem = Files.newInputStream(chain)) {
      byte[] info = CertificateFactory.getInstance("X.509").generateCertificate(pem).getPublicKey().getEncoded();
      int start = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
      return Arrays.copyOfRange(info, start, start + 2 + info[start + 1]);
    } catch (CertificateException error) {
      throw new IOException(chain + " does not start with a certificate", error);
    }
  }

  /** A DER value of up to 64 KiB. */
  private static byte[] der(int tag, byte[]... parts) {
    int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    out.write(tag);
    if (length > 0xff) {
      out.write(0x82);
      out.write(length >> 8);
    } else if (length > 0x7f) {
      out.write(0x81);
    }
    out.write(length);
    Arrays.stream(parts).forEach(out::writeBytes);
    return out.toByteArray();
  }
}
