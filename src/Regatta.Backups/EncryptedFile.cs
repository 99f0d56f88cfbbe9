using System.Buffers.Binary;
using System.Security.Cryptography;

namespace Regatta.Backups;

/// <summary>Writes and reads one encrypted and authenticated file of a backup.</summary>
/// <remarks>
/// The file starts with an 8-byte magic number, an 8-byte key id and a 32-byte salt. Chunks follow, each with 64 KiB of AES-256-GCM
/// ciphertext and a 16-byte tag. The last chunk is shorter, and can be empty. Each nonce encodes the chunk's number and a last-chunk flag,
/// so reordered, dropped or appended chunks are detected.
/// </remarks>
internal static class EncryptedFile
{
    public const int TagBytes = 16;

    private const int SaltBytes = 32;
    private const int HeaderBytes = 8 + BackupKey.IdBytes + SaltBytes;
    private const int NonceBytes = 12;
    private const int ChunkBytes = 64 << 10;
    private const int StoredChunkBytes = ChunkBytes + TagBytes;

    /// <summary>The first bytes of every encrypted file; the digit is the version of the layout.</summary>
    public static ReadOnlySpan<byte> Magic => "RGTENC1\n"u8;

    /// <summary>The plaintext size for a given encrypted size, or -1 if no valid encrypted file can have that size.</summary>
    public static long ContentBytes(long storedBytes)
    {
        (long full, long last) = Math.DivRem(storedBytes - HeaderBytes, StoredChunkBytes);
        return last < TagBytes ? -1 : (full * ChunkBytes) + last - TagBytes;
    }

    /// <summary>Writes an encrypted file, including its header, to the target stream.</summary>
    /// <param name="write">A callback that writes the plaintext to the stream that it receives.</param>
    public static async Task WriteAsync(Stream target, BackupKey key, string name, Func<Stream, Task> write, CancellationToken token)
    {
        byte[] salt = RandomNumberGenerator.GetBytes(SaltBytes);
        await target.WriteAsync((byte[])[.. Magic, .. key.Id, .. salt], token);
        using AesGcm cipher = key.CipherOf(name, salt);
        await using Encrypting content = new(target, cipher);
        await write(content);
        await content.EndChunkAsync(token);
    }

    /// <summary>
    /// Returns a decrypting stream that takes ownership of <paramref name="stored"/>. Its reads throw if the file is damaged.
    /// </summary>
    /// <exception cref="BackupException">The file was not written with this key, or is damaged.</exception>
    public static async Task<Stream> OpenAsync(Stream stored, BackupKey key, string name, CancellationToken token)
    {
        byte[] header = new byte[HeaderBytes];
        await stored.ReadAtLeastAsync(header, HeaderBytes, throwOnEndOfStream: false, token);
        if (!header.AsSpan().StartsWith(Magic))
        {
            string problem = $"{name} is not authenticated: it was made without a key, or is damaged or forged";
            // A file that starts with '{' is an unencrypted JSON manifest. Report a key mismatch rather than damage, because a key was
            // given for a backup that was made without one.
            throw header[0] == '{' ? BackupException.OtherKey(problem) : new BackupException(problem);
        }

        if (!header.AsSpan(Magic.Length).StartsWith(key.Id))
            throw BackupException.OtherKey($"{name} was made with another key");
        return ContentBytes(stored.Length) is >= 0 and var length
            ? new Decrypting(stored, key.CipherOf(name, header[^SaltBytes..]), name, length)
            : throw Damaged(name);
    }

    private static BackupException Damaged(string name) => new($"{name} is damaged or forged: its authentication failed");

    private static byte[] NonceOf(long chunk, int bytes)
    {
        byte[] nonce = new byte[NonceBytes];
        BinaryPrimitives.WriteInt64BigEndian(nonce, chunk);
        nonce[^1] = (byte)(bytes < ChunkBytes ? 1 : 0);
        return nonce;
    }

    /// <summary>Encrypts what is written to it, chunk by chunk.</summary>
    private sealed class Encrypting(Stream target, AesGcm cipher) : AsyncStream
    {
        private readonly byte[] _chunk = new byte[StoredChunkBytes];
        private int _filled;
        private long _number;

        public override bool CanWrite => true;

        public override async ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
        {
            while (!buffer.IsEmpty)
            {
                int count = Math.Min(buffer.Length, ChunkBytes - _filled);
                buffer[..count].CopyTo(_chunk.AsMemory(_filled));
                buffer = buffer[count..];
                if ((_filled += count) == ChunkBytes)
                    await EndChunkAsync(cancellationToken);
            }
        }

        public async Task EndChunkAsync(CancellationToken token)
        {
            Span<byte> content = _chunk.AsSpan(0, _filled);
            cipher.Encrypt(NonceOf(_number++, _filled), content, content, _chunk.AsSpan(_filled, TagBytes));
            await target.WriteAsync(_chunk.AsMemory(0, _filled + TagBytes), token);
            _filled = 0;
        }
    }

    /// <summary>
    /// A seekable stream that decrypts a file. It returns only authenticated bytes, and reports the end of the file only after verifying
    /// the last chunk.
    /// </summary>
    private sealed class Decrypting(Stream stored, AesGcm cipher, string name, long length) : AsyncStream
    {
        private readonly byte[] _chunk = new byte[StoredChunkBytes];
        private long _loaded = -1;

        public override bool CanRead => true;

        public override bool CanSeek => true;

        public override long Length => length;

        public override long Position { get; set; }

        public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
        {
            (long number, long offset) = Math.DivRem(Math.Min(Position, length), ChunkBytes);
            int bytes = (int)Math.Min(ChunkBytes, length - (number * ChunkBytes));
            if (number != _loaded)
                await LoadAsync(number, bytes, cancellationToken);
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
                stored.Dispose();
            }

            base.Dispose(disposing);
        }

        private async Task LoadAsync(long number, int bytes, CancellationToken token)
        {
            _loaded = -1;
            stored.Position = HeaderBytes + (number * StoredChunkBytes);
            await stored.ReadExactlyAsync(_chunk.AsMemory(0, bytes + TagBytes), token);
            try
            {
                Span<byte> content = _chunk.AsSpan(0, bytes);
                cipher.Decrypt(NonceOf(number, bytes), content, _chunk.AsSpan(bytes, TagBytes), content);
            }
            catch (AuthenticationTagMismatchException)
            {
                throw Damaged(name);
            }

            _loaded = number;
        }
    }
}
