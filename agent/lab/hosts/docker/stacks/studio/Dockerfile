FROM registry.test:5000/python
COPY app.py /
CMD ["python3", "/app.py"]
