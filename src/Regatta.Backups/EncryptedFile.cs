using System.Buffers.Binary;
using System.Security.Cryptography;

namespace Regatta.Backups;

/// <summary>Writes and reads one encrypted and authenticated file of a backup.</summary>
/// <remarks>
/// The file starts with an 8-byte magic number, an 8-byte key fingerprint and a 32-byte salt. Chunks follow, each with 64 KiB of
/// AES-256-GCM ciphertext and a 16-byte tag. The last chunk is shorter, and can be empty. Each nonce encodes the chunk's number and a
/// last-chunk flag, so reordered, dropped or appended chunks are detected.
/// </remarks>
internal static class EncryptedFile
{
    public const int AuthTagBytes = 16;

    private const int SaltBytes = 32;
    private const int HeaderBytes = 8 + BackupEncryptionKey.FingerprintBytes + SaltBytes;
    private const int NonceBytes = 12;
    private const int ChunkBytes = 64 << 10;
    private const int EncryptedChunkBytes = ChunkBytes + AuthTagBytes;

    /// <summary>The first bytes of every encrypted file; the digit is the version of the layout.</summary>
    public static ReadOnlySpan<byte> Magic => "RGTENC1\n"u8;

    /// <summary>The plaintext size for a given encrypted size, or -1 if no valid encrypted file can have that size.</summary>
    public static long GetPlaintextSize(long storedBytes)
    {
        (long fullChunks, long lastChunkBytes) = Math.DivRem(storedBytes - HeaderBytes, EncryptedChunkBytes);
        return lastChunkBytes < AuthTagBytes ? -1 : (fullChunks * ChunkBytes) + lastChunkBytes - AuthTagBytes;
    }

    /// <param name="write">A callback that writes the plaintext to the stream that it receives.</param>
    public static async Task WriteAsync(
        Stream target, BackupEncryptionKey key, string name, Func<Stream, Task> write, CancellationToken token)
    {
        byte[] salt = RandomNumberGenerator.GetBytes(SaltBytes);
        await target.WriteAsync((byte[])[.. Magic, .. key.Fingerprint, .. salt], token);
        using AesGcm cipher = key.CreateCipher(name, salt);
        await using EncryptingStream content = new(target, cipher);
        await write(content);
        await content.FlushChunkAsync(token);
    }

    /// <summary>
    /// Returns a decrypting stream that takes ownership of <paramref name="ciphertext"/>. Its reads throw if the file is damaged.
    /// </summary>
    /// <exception cref="BackupException">The file was not written with this key, or is damaged.</exception>
    public static async Task<Stream> OpenAsync(Stream ciphertext, BackupEncryptionKey key, string name, CancellationToken token)
    {
        byte[] header = new byte[HeaderBytes];
        await ciphertext.ReadAtLeastAsync(header, HeaderBytes, throwOnEndOfStream: false, token);
        if (!header.AsSpan().StartsWith(Magic))
        {
            string problem = $"{name} is not authenticated: it was made without a key, or is damaged or forged";
            // A file that starts with '{' is an unencrypted JSON manifest. Report a key mismatch rather than damage, because a key was
            // given for a backup that was made without one.
            throw header[0] == '{' ? BackupException.KeyMismatch(problem) : new BackupException(problem);
        }

        if (!header.AsSpan(Magic.Length).StartsWith(key.Fingerprint))
            throw BackupException.KeyMismatch($"{name} was made with another key");
        if (GetPlaintextSize(ciphertext.Length) is >= 0 and var length)
            return new DecryptingStream(ciphertext, key.CreateCipher(name, header[^SaltBytes..]), name, length);
        throw AuthenticationError(name);
    }

    private static BackupException AuthenticationError(string name) => new($"{name} is damaged or forged: its authentication failed");

    private static byte[] CreateNonce(long chunkIndex, int bytes)
    {
        byte[] nonce = new byte[NonceBytes];
        BinaryPrimitives.WriteInt64BigEndian(nonce, chunkIndex);
        nonce[^1] = (byte)(bytes < ChunkBytes ? 1 : 0);
        return nonce;
    }

    private sealed class EncryptingStream(Stream target, AesGcm cipher) : AsyncOnlyStream
    {
        private readonly byte[] _chunk = new byte[EncryptedChunkBytes];
        private int _bufferedBytes;
        private long _chunkIndex;

        public override bool CanWrite => true;

        public override async ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
        {
            while (!buffer.IsEmpty)
            {
                int count = Math.Min(buffer.Length, ChunkBytes - _bufferedBytes);
                buffer[..count].CopyTo(_chunk.AsMemory(_bufferedBytes));
                buffer = buffer[count..];
                if ((_bufferedBytes += count) == ChunkBytes)
                    await FlushChunkAsync(cancellationToken);
            }
        }

        public async Task FlushChunkAsync(CancellationToken token)
        {
            Span<byte> content = _chunk.AsSpan(0, _bufferedBytes);
            cipher.Encrypt(CreateNonce(_chunkIndex++, _bufferedBytes), content, content, _chunk.AsSpan(_bufferedBytes, AuthTagBytes));
            await target.WriteAsync(_chunk.AsMemory(0, _bufferedBytes + AuthTagBytes), token);
            _bufferedBytes = 0;
        }
    }

    /// <summary>
    /// A seekable stream that decrypts a file. It returns only authenticated bytes, and reports the end of the file only after verifying
    /// the last chunk.
    /// </summary>
    private sealed class DecryptingStream(Stream ciphertext, AesGcm cipher, string name, long length) : AsyncOnlyStream
    {
        private readonly byte[] _chunk = new byte[EncryptedChunkBytes];
        private long _loadedChunkIndex = -1;

        public override bool CanRead => true;

        public override bool CanSeek => true;

        public override long Length => length;

        public override long Position { get; set; }

        public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
        {
            (long chunkIndex, long offset) = Math.DivRem(Math.Min(Position, length), ChunkBytes);
            int bytes = (int)Math.Min(ChunkBytes, length - (chunkIndex * ChunkBytes));
            if (chunkIndex != _loadedChunkIndex)
                await LoadChunkAsync(chunkIndex, bytes, cancellationToken);
            int count = Math.Min(buffer.Length, bytes - (int)offset);
            _chunk.AsMemory((int)offset, count).CopyTo(buffer);
            Position += count;
            return count;
        }

        protected override void Dispose(bool disposing)
        {
            if (disposing)
            {
                cipher.Dispose();
                ciphertext.Dispose();
            }

            base.Dispose(disposing);
        }

        private async Task LoadChunkAsync(long chunkIndex, int bytes, CancellationToken token)
        {
            _loadedChunkIndex = -1;
            ciphertext.Position = HeaderBytes + (chunkIndex * EncryptedChunkBytes);
            await ciphertext.ReadExactlyAsync(_chunk.AsMemory(0, bytes + AuthTagBytes), token);
            try
            {
                Span<byte> content = _chunk.AsSpan(0, bytes);
                cipher.Decrypt(CreateNonce(chunkIndex, bytes), content, _chunk.AsSpan(bytes, AuthTagBytes), content);
            }
            catch (AuthenticationTagMismatchException)
            {
                throw AuthenticationError(name);
            }

            _loadedChunkIndex = chunkIndex;
        }
    }
}
